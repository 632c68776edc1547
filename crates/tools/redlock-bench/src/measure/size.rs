//! The number and the length of the rounds of a workload.

/// How often each subject runs a workload, and for how long.
///
/// The interval of a ratio narrows with the number of rounds, and hardly with their length. But
/// while many callers start and end, fewer of them run, so their rounds must last many cycles.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// The number of rounds for each of `[ROUNDS]`.
    multiple: usize,
    /// How often each caller acquires and releases before a round is measured.
    pub(crate) warm_up: usize,
    /// How often each caller acquires and releases in a round.
    pub(crate) cycles: usize,
}

impl Size {
    /// One caller, whose cycle takes about 0.1 ms.
    pub(crate) const ALONE: Self = Self::new(16, 15, 150);
    /// One caller, whose cycle takes two to four times as long.
    pub(crate) const ALONE_SLOWER: Self = Self::new(16, 15, 60);

    pub(crate) const fn new(multiple: usize, warm_up: usize, cycles: usize) -> Self {
        Self {
            multiple,
            warm_up,
            cycles,
        }
    }

    /// Returns the number of rounds for this value of `[ROUNDS]`.
    pub(crate) const fn rounds(self, option: usize) -> usize {
        self.multiple.saturating_mul(option)
    }
}
