//! Lines and cells of CSV. Quoting is that of RFC 4180, and a line ends with a line feed.

/// The byte-order mark, which Excel needs at the start of a file to read it as UTF-8.
pub const CSV_BOM: &[u8] = b"\xef\xbb\xbf";

/// How text is stored in the cells of CSV.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CsvText {
    /// Text that a spreadsheet would take for a formula gets a leading apostrophe. So does such text after apostrophes,
    /// so that different texts have different cells.
    Escaped,
    /// Text is unchanged. A spreadsheet may evaluate it.
    Unchanged,
}

impl CsvText {
    /// Returns the text that a cell stands for, given the cell without its quotes.
    pub fn read(self, cell: &str) -> &str {
        cell.strip_prefix('\'').filter(|text| self.escapes(text)).unwrap_or(cell)
    }

    fn escapes(self, text: &str) -> bool {
        self == CsvText::Escaped && is_formula(text.trim_start_matches('\''))
    }
}

/// Appends a line with a cell for each item.
pub(crate) fn write_line<T>(items: &[T], out: &mut Vec<u8>, mut write_cell: impl FnMut(&T, &mut Vec<u8>)) {
    let start = out.len();
    for (i, item) in items.iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        write_cell(item, out);
    }
    // Readers skip blank lines, and would lose a row whose only cell is null.
    if out.len() == start {
        out.extend_from_slice(b"\"\"");
    }
    out.push(b'\n');
}

/// Appends text. Empty text is quoted, to distinguish it from null. So is text with spaces around it, which readers may trim.
pub(crate) fn write_text(text: &str, style: CsvText, out: &mut Vec<u8>) {
    let is_escaped = style.escapes(text);
    // Some spreadsheets also split at semicolons and tabs, and would find a formula behind one.
    let has_separator = text.bytes().any(|byte| matches!(byte, b'"' | b',' | b'\n' | b'\r' | b';' | b'\t'));
    let is_quoted = has_separator
        || text.is_empty()
        || (!is_escaped && text.starts_with(char::is_whitespace))
        || text.ends_with(char::is_whitespace);
    out.extend(is_quoted.then_some(b'"'));
    out.extend(is_escaped.then_some(b'\''));
    if is_quoted {
        for byte in text.bytes() {
            out.extend((byte == b'"').then_some(b'"'));
            out.push(byte);
        }
        out.push(b'"');
    } else {
        out.extend_from_slice(text.as_bytes());
    }
}

/// Returns whether a spreadsheet could evaluate the text. Some skip blanks first, and some accept the full-width signs.
fn is_formula(text: &str) -> bool {
    let begins_formula = |c| matches!(c, '=' | '+' | '-' | '@' | '\t' | '\r' | '＝' | '＋' | '－' | '＠');
    let is_blank = |c: char| (c.is_whitespace() || c.is_control() || c == '\u{feff}') && !begins_formula(c);
    text.trim_start_matches(is_blank).starts_with(begins_formula)
}
