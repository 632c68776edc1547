//! Finds the links of a page, so that the archive gets the files that they lead to.

/// Returns the paths that the links of a page lead to, from the folder of that page.
pub(super) fn linked_paths(markdown: &str) -> impl Iterator<Item = &str> {
    prose(markdown)
        .flat_map(links)
        .filter_map(|link| link.split('#').next())
        .filter(|path| !path.is_empty())
}

/// Returns the lines outside of code blocks.
fn prose(markdown: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    markdown.lines().filter(move |line| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// Returns the targets of the links and images in a line of Markdown, except URLs.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let inline = ["](", "href=\"", "src=\""]
        .into_iter()
        .flat_map(|start| line.split(start).skip(1));
    let is_definition = line.starts_with('[') && !line.starts_with("[^");
    let definition = line
        .split_once("]: ")
        .filter(|_| is_definition)
        .map(|(_, rest)| rest);
    inline
        .chain(definition)
        .filter_map(|rest| rest.split([')', ' ', '"']).next())
        .filter(|link| !link.contains(':'))
}
