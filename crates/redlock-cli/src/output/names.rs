//! Writes the names of resources for messages.

/// Writes the names of resources as they stand in a sentence.
pub(crate) fn join<T: AsRef<str>>(resources: &[T]) -> String {
    let names: Vec<_> = resources.iter().map(AsRef::as_ref).collect();
    match &names[..] {
        [] | [_] => names.concat(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::join;

    #[test]
    fn names_are_joined_as_in_a_sentence() {
        for (names, text) in [
            (&["a"][..], "a"),
            (&["a", "b"], "a and b"),
            (&["a", "b", "c"], "a, b and c"),
        ] {
            assert_eq!(join(names), text);
        }
    }
}
