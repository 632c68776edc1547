/// The meaning of a reply to an intent, worked out without the code that is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// Yes, with the fencing token if the intent has one.
    Yes(Option<u64>),
    No,
    NotExecuted,
    Unknown,
}
