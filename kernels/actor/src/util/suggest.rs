//! "Did you mean": finds the known word that is nearest to an unknown one.

/// Returns the candidate that `word` most likely stands for, or `None` if none is close.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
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
}
