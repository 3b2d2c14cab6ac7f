//! The name of a key, without allocation.
//!
//! The rules are those of [`ringhold_actor::json::key_to_json`], which allocates. A test holds the two together.

use ringhold_actor::id::Key;

const PREFIX: &str = "name:";
/// Shorter text is more likely a number, unless it looks like a word.
const SHORT_BYTES_MAX: usize = 4;

pub(crate) const NAME_BYTES_MAX: usize = PREFIX.len() + 8;

/// Room for a name.
pub(crate) type NameBuffer = [u8; NAME_BYTES_MAX];

/// Returns the key as people type it, or `None` if it is more likely a number.
pub(crate) fn name_of(key: Key, buffer: &mut NameBuffer) -> Option<&str> {
    let end = NAME_BYTES_MAX - key.0.leading_zeros() as usize / 8;
    buffer[..PREFIX.len()].copy_from_slice(PREFIX.as_bytes());
    buffer[PREFIX.len()..].copy_from_slice(&key.0.to_le_bytes());
    // Most numbers end here.
    if end < PREFIX.len() + 2 || buffer[PREFIX.len()..end].iter().any(u8::is_ascii_control) {
        return None;
    }
    let prefixed = std::str::from_utf8(&buffer[..end]).ok()?;
    let text = &prefixed[PREFIX.len()..];
    if !text.chars().all(|c| c.is_ascii() || c.is_alphanumeric()) {
        return None;
    }
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits && needs_no_prefix(text) {
        return text.chars().nth(1).map(|_| text);
    }
    (text.len() > SHORT_BYTES_MAX || is_digits && text.starts_with('0')).then_some(prefixed)
}

fn needs_no_prefix(text: &str) -> bool {
    if text.len() > SHORT_BYTES_MAX {
        return text.trim() == text && !["number:", PREFIX, "hash:"].iter().any(|prefix| text.starts_with(prefix));
    }
    let is_word = |c: char| c.is_ascii_alphanumeric() || text.len() == SHORT_BYTES_MAX && c.is_alphanumeric();
    text.starts_with(is_word) && text.ends_with(is_word) && text.chars().all(|c| is_word(c) || "-_.:/#@".contains(c))
}
