//! The arithmetic of a source text.
//!
//! Integers wrapped up to release 0.3.0. A text that such a release has stored gets a note when it is read, so that it keeps its
//! meaning through restarts, backups and rollbacks, and differs from the file that a later deploy brings.

use crate::schema::translated;

const WRAPS: &str = "//@ arithmetic wraps";
const NOTE: &str = "\n// Integers wrapped when this revision was stored. Remove the next line to make overflows fault.\n//@ arithmetic wraps\n";

/// Returns whether the integer operators of a source text wrap. A translation from Python has explicit checks instead.
pub fn wraps(text: &str) -> bool {
    translated::is_translation(text) || text.lines().any(|line| line == WRAPS)
}

/// Returns the text that means today what this one meant in release 0.3.0. Its lines keep their numbers.
pub fn with_note(text: String) -> String {
    if wraps(&text) { text } else { text + NOTE }
}

/// Inverts [`with_note`].
pub fn without_note(text: &str) -> &str {
    text.strip_suffix(NOTE).unwrap_or(text)
}
