//! "Did you mean": finds the known word that is nearest to an unknown one.

use std::borrow::Cow;

/// Comparing takes time in proportion to the product of two lengths, and the unknown word can come from a client.
const WORD_BYTES_MAX: usize = 256;

const EXCERPT_CHARS_MAX: usize = 80;

/// Shortens a user's text for an error message.
pub fn excerpt(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Returns the candidate that `word` most likely stands for, or `None` if none is close.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if word.len() > WORD_BYTES_MAX {
        return None;
    }
    let word = word.to_lowercase();
    candidates
        .into_iter()
        .map(|candidate| (similarity(&word, &candidate.to_lowercase()), candidate))
        .filter(|(similarity, _)| *similarity > 0.75)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// Combines two measures. Jaro-Winkler favours a matching prefix, but misses transposed letters in short words.
fn similarity(a: &str, b: &str) -> f64 {
    strsim::jaro_winkler(a, b).max(strsim::normalized_damerau_levenshtein(a, b) + 0.1)
}

/// Returns `did you mean …?` if a candidate is close, and otherwise the list of all candidates.
pub fn hint<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str> + Clone) -> String {
    match nearest(word, candidates.clone()) {
        Some(candidate) => format!("did you mean `{candidate}`?"),
        None => format!("known: {}", list(candidates)),
    }
}

/// Formats the words as `a, b, c`, or as `none`.
pub fn list<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words: Vec<&str> = words.into_iter().collect();
    if words.is_empty() { "none".into() } else { words.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_of_the_finger_finds_its_word() {
        let known = ["Deposit", "Withdraw", "Read"];
        assert_eq!(nearest("deposit", known), Some("Deposit"));
        assert_eq!(nearest("Widthraw", known), Some("Withdraw"));
        assert_eq!(nearest("Reed", known), Some("Read"));
        assert_eq!(nearest("Quux", known), None);
        assert_eq!(nearest("lgo", ["tls", "log"]), Some("log"));
        assert_eq!(hint("Quux", known), "known: Deposit, Withdraw, Read");
    }

    #[test]
    fn a_very_long_word_is_neither_compared_nor_repeated() {
        let long = "é".repeat(500_000);
        let candidates = std::iter::repeat_with(|| -> &'static str { panic!("a candidate was compared") });
        assert_eq!(nearest(&long, candidates), None);
        assert_eq!(excerpt(&long), "é".repeat(80) + "…");
    }
}
