//! Lines and cells of CSV. Quoting is that of RFC 4180, and a line ends with a line feed.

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

/// Appends text so that a spreadsheet treats it as text. Empty text is quoted, to distinguish it from null.
pub(crate) fn write_text(text: &str, out: &mut Vec<u8>) {
    let is_formula = is_formula(text);
    // Some spreadsheets also split at semicolons and tabs, and would find a formula behind one.
    let has_separator = text.bytes().any(|byte| matches!(byte, b'"' | b',' | b'\n' | b'\r' | b';' | b'\t'));
    let is_quoted = has_separator || text.is_empty();
    out.extend(is_quoted.then_some(b'"'));
    out.extend(is_formula.then_some(b'\''));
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
