//! Parses the command line of the demo.

use crate::nodes::Nodes;

/// The options of the command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// Empty for simulated nodes.
    urls: Vec<String>,
}

impl Options {
    pub(crate) fn parse(words: &[String]) -> Result<Self, String> {
        let mut urls = Vec::new();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let url = match word.strip_prefix("--node=") {
                Some(url) => url,
                None if word == "--node" => words.next().ok_or("--node needs a URL")?,
                None => return Err(format!("demo has no option {word}")),
            };
            urls.push(url.to_owned());
        }
        if !urls.is_empty() {
            // Checks the addresses and their number. A manager connects later, so this needs no server.
            Nodes::Real(urls.clone())
                .manager()
                .map_err(|error| error.to_string())?;
        }
        Ok(Self { urls })
    }

    pub(crate) fn nodes(&self) -> Nodes {
        if self.urls.is_empty() {
            Nodes::memory()
        } else {
            Nodes::Real(self.urls.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(
            &line
                .split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn the_default_is_five_simulated_nodes() {
        let nodes = parse("").unwrap().nodes();
        assert_matches!(nodes, Nodes::Memory(servers) if servers.len() == 5);
    }

    #[test]
    fn nodes_are_read_in_order() {
        let options = parse("--node redis://a --node=redis://b --node redis://c").unwrap();
        assert_eq!(options.urls, ["redis://a", "redis://b", "redis://c"]);
    }

    #[test]
    fn wrong_options_are_rejected_with_a_reason() {
        for (line, reason) in [
            ("--nodes redis://a", "demo has no option --nodes"),
            ("--node", "--node needs a URL"),
            ("--node a", "node a: not a Redis URL"),
            (
                "--node redis://a --node redis://b",
                "2 nodes: Redlock needs an odd number",
            ),
            (
                "--node redis://a --node redis://b --node redis://a",
                "given twice",
            ),
        ] {
            let message = parse(line).unwrap_err();
            assert!(message.contains(reason), "{message}");
        }
    }
}
