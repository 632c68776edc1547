//! Reads tables and examples of the documentation.

/// Returns the language and the text of each block of code.
pub fn code_blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// Returns the head and the rows of the first table, without emphasis and targets of links.
pub fn table(page: &str) -> Vec<Vec<String>> {
    let is_row = |line: &&str| line.starts_with('|');
    let rows = page.lines().skip_while(|line| !is_row(line)).take_while(is_row);
    let plain =
        |cell: &str| cell.split_once("](").map_or(cell, |(text, _)| text).trim().replace(['[', '`', '*'], "");
    rows.filter(|row| !row.starts_with("| ---"))
        .map(|row| row.trim_matches('|').split('|').map(plain).collect())
        .collect()
}

/// Returns the name of each row of the first table, with its cell in a column.
///
/// # Panics
/// If the column or a cell is missing.
#[expect(clippy::expect_used, reason = "a test fails by panicking")]
pub fn column(page: &str, name: &str) -> Vec<(String, String)> {
    let rows = table(page);
    let index = rows[0].iter().position(|head| head == name).expect("the table has the column");
    rows[1..].iter().map(|row| (row[0].clone(), row[index].clone())).collect()
}
