//! The rule for names that users choose freely, such as those of producers and idempotency keys.

/// Returns why a user's text cannot serve as a name of at most `bytes_max` bytes.
pub fn problem_with_name(name: &str, bytes_max: usize) -> Option<String> {
    match name.len() {
        0 => Some("it is empty".into()),
        len if len > bytes_max => Some(format!("it has {len} bytes")),
        _ => name.chars().any(char::is_control).then(|| "it contains a control character".into()),
    }
}
