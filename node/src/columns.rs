//! Tables of text for a terminal.

use unicode_width::UnicodeWidthStr;

/// A table whose text is aligned to the left, and whose numbers to the right.
pub struct Table {
    rows: Vec<Vec<String>>,
    /// A heading that starts with `>` marks a column of numbers.
    right: Vec<bool>,
}

impl Table {
    pub fn new<const N: usize>(heading: [&str; N]) -> Table {
        Table {
            right: heading.iter().map(|cell| cell.starts_with('>')).collect(),
            rows: vec![heading.map(|cell| cell.trim_start_matches('>').to_string()).to_vec()],
        }
    }

    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(N, self.right.len());
        self.rows.push(cells.map(|cell| printable(&cell)).to_vec());
    }

    /// Removes a column that is empty in every row.
    pub fn drop_if_empty(&mut self, heading: &str) {
        let column = self.rows[0].iter().position(|cell| cell == heading).expect("a column of the table");
        if self.rows[1..].iter().all(|row| row[column].is_empty()) {
            self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
            self.right.remove(column);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// Removes the columns in `least`, in that order, until the table fits `width`.
    pub fn fit(&mut self, width: usize, least: &[&str]) {
        for heading in least {
            if self.text().lines().all(|line| line.width() <= width) {
                return;
            }
            if let Some(column) = self.rows[0].iter().position(|cell| cell == heading) {
                self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
                self.right.remove(column);
            }
        }
    }

    pub fn text(&self) -> String {
        let width = |column: usize| self.rows.iter().map(|row| row[column].width()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..self.right.len()).map(width).collect();
        self.rows.iter().map(|row| line(row, widths.iter().copied().zip(self.right.iter().copied()))).collect()
    }

    /// Returns the rows without the heading.
    pub fn body(&self) -> String {
        self.text().split_once('\n').map_or("", |(_, rows)| rows).into()
    }
}

/// Pads cells to their columns, each given as its width and whether it is aligned to the right.
pub fn line(cells: &[String], columns: impl Iterator<Item = (usize, bool)>) -> String {
    let cells = cells.iter().zip(columns).map(|(cell, (width, right))| {
        // A cell may be wider than `format!` can pad to.
        let space = " ".repeat(width - cell.width());
        if right { space + cell } else { cell.clone() + &space }
    });
    format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
}

/// Replaces control characters: names come from peers, and must not control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(["NAME", ">COUNT", "WHY"]);
        table.row(["a".into(), "1,234,567".into(), "x".into()]);
        table.row(["bé\x1b[31m".into(), "7".into(), String::new()]);
        assert_eq!(table.text(), "NAME         COUNT  WHY\na        1,234,567  x\nbé\u{fffd}[31m          7\n");
    }

    #[test]
    fn wide_and_combining_characters_line_up() {
        let mut table = Table::new(["NAME", ">N"]);
        table.row(["東京都".into(), "1".into()]);
        table.row(["e\u{301}".into(), "2".into()]);
        assert_eq!(table.text(), "NAME    N\n東京都  1\ne\u{301}       2\n");
    }

    #[test]
    fn a_cell_may_have_any_length() {
        let mut table = Table::new(["FIELD", "VALUE"]);
        table.row(["items".into(), "7".repeat(100_000)]);
        assert!(table.text().lines().all(|line| line.starts_with("FIELD  V") || line.len() == 100_007));
    }

    #[test]
    fn a_table_fits_the_terminal() {
        let mut table = Table::new(["NAME", ">COUNT", "WHY"]);
        table.row(["a".into(), "7".into(), "because".into()]);
        table.fit(13, &["COUNT", "WHY"]);
        assert_eq!(table.text(), "NAME  WHY\na     because\n");
        table.fit(5, &["COUNT", "WHY"]);
        assert_eq!(table.text(), "NAME\na\n");
    }
}
