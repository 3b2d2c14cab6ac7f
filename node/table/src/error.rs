//! Errors in a filter, an order or a list of columns, with their positions.

use std::fmt;

/// How much of the text is shown on each side of the caret.
const CONTEXT_CHARS: usize = 40;
const WHAT_CHARS_MAX: usize = 400;

/// Why a text is not a valid filter, order or list of columns.
///
/// It is displayed in three lines: the problem, the surrounding text, and a caret under the position. The lines are always short,
/// and contain no terminal control characters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    /// The whole text.
    pub text: String,
    /// The position of the error, in bytes from the start of the text.
    pub at: usize,
    /// The problem, and how to correct it.
    pub what: String,
}

impl Error {
    pub(crate) fn new(text: &str, at: usize, what: &str) -> Error {
        Error { text: text.into(), at, what: shortened(what, WHAT_CHARS_MAX) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        if self.text.trim().is_empty() {
            return Ok(());
        }
        let (before, after) = self.text.split_at(self.text.floor_char_boundary(self.at));
        let skipped = before.chars().count().saturating_sub(CONTEXT_CHARS);
        let ellipsis = (skipped > 0).then_some('…');
        let before: String = ellipsis.into_iter().chain(before.chars().skip(skipped).map(printable)).collect();
        let indent: usize = before.chars().map(width).sum();
        write!(f, "\n  {before}{}\n  {:indent$}^", shortened(after, CONTEXT_CHARS), "")
    }
}

/// Returns a part of a user's text, short enough to quote in a message.
pub(crate) fn excerpt(text: &str) -> String {
    shortened(text, CONTEXT_CHARS)
}

fn shortened(text: &str, chars_max: usize) -> String {
    let ellipsis = text.chars().nth(chars_max).map(|_| '…');
    text.chars().take(chars_max).map(printable).chain(ellipsis).collect()
}

/// Replaces a character that moves a terminal's cursor, is invisible, or changes the direction of writing.
fn printable(c: char) -> char {
    match c {
        _ if c.is_whitespace() => ' ',
        _ if c.is_control() => char::REPLACEMENT_CHARACTER,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' => {
            char::REPLACEMENT_CHARACTER
        }
        _ => c,
    }
}

/// Estimates how many cells of a terminal a character takes: none for accents, two for East Asian scripts and emoji.
fn width(c: char) -> usize {
    match c {
        '\u{300}'..='\u{36f}' => 0,
        '\u{2e80}'..='\u{a4cf}' | '\u{ac00}'..='\u{d7a3}' | '\u{ff01}'..='\u{ff60}' | '\u{1f300}'..='\u{1faff}' => 2,
        _ => 1,
    }
}
