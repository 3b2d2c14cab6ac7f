//! Redacts secrets in messages that quote user input, because errors get copied into logs and tickets. Examples are a
//! join token given instead of its file, a private key given instead of its path, and the password in a URL.

use std::ops::Range;

/// The starts of a join token and of an access token; a version and a dash follow.
const JOIN_TOKEN: &str = "rhjt";
const ACCESS_TOKEN: &str = "rhat";
/// The minimum length of a continuation line of a token that was line-wrapped.
const TOKEN_LINE_BYTES_MIN: usize = 32;

/// Returns the text with `…` in place of each secret.
pub fn redacted(text: &str) -> String {
    redacted_part(text, 0..text.len())
}

/// Redacts a part of the text, which may begin or end within a secret.
pub fn redacted_part(text: &str, part: Range<usize>) -> String {
    let (mut shown, mut at) = (String::new(), part.start);
    for secret in secrets(text).filter(|secret| secret.start < part.end && part.start < secret.end) {
        shown.push_str(&text[at..secret.start.max(at)]);
        shown.push('…');
        at = secret.end.min(part.end);
    }
    shown + &text[at..part.end]
}

/// Returns the byte ranges of the secrets, in order.
fn secrets(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = &text[at..];
        let found = [token(rest, JOIN_TOKEN), token(rest, ACCESS_TOKEN), private_key(rest), password(rest)];
        let next = found.into_iter().flatten().min_by_key(|secret| secret.start)?;
        let secret = at + next.start..at + next.end;
        at = secret.end;
        Some(secret)
    })
}

/// Finds the first token with this start, without the part that identifies it as one.
fn token(text: &str, start: &str) -> Option<Range<usize>> {
    let is_secret = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let line = |from: usize| text[from..].bytes().take_while(|byte| is_secret(*byte)).count();
    text.match_indices(start).find_map(|(at, _)| {
        let version = at + start.len();
        let digits = text[version..].bytes().take_while(u8::is_ascii_digit).count();
        let begin = version + digits + 1;
        let mut end = begin + text[version + digits..].strip_prefix('-').map(|_| line(begin)).filter(|len| *len > 0)?;
        loop {
            let next = end + text[end..].bytes().take_while(u8::is_ascii_whitespace).count();
            if next == end || line(next) < TOKEN_LINE_BYTES_MIN {
                return Some(begin..end);
            }
            end = next + line(next);
        }
    })
}

/// Finds the credentials (a user, a password or a key) before the host in the first URL that has any.
fn password(text: &str) -> Option<Range<usize>> {
    text.match_indices("://").find_map(|(at, mark)| {
        let begin = at + mark.len();
        let authority = text[begin..].split(['/', '?', '#', '"', '\'', '\n']).next()?;
        Some(begin..begin + authority.rfind('@')?)
    })
}

/// Finds the body of the first PEM private key. If the end marker is missing, the body extends to the end of the text.
fn private_key(text: &str) -> Option<Range<usize>> {
    const MARK: &str = "PRIVATE KEY-----";
    // The label contains no dash.
    let begins = |at: usize| text[..at].rsplit("-----").next().is_some_and(|label| label.starts_with("BEGIN "));
    let begin = text.match_indices(MARK).find(|(at, _)| begins(*at))?.0 + MARK.len();
    let end = text[begin..].find("-----END").map_or(text.len(), |len| begin + len);
    Some(begin..end).filter(|secret| !secret.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_private_keys_and_passwords_are_left_out_and_nothing_else_is() {
        let line = "Ab-_9".repeat(20);
        let says = |text: &str, shown: &str| assert_eq!(redacted(text), shown);
        says(&format!("--token rhjt1-{line}: File name too long"), "--token rhjt1-…: File name too long");
        says(&format!("'rhjt12-{line}\n{line}\n' and rhjt1-{line}"), "'rhjt12-…\n' and rhjt1-…");
        says(
            "x -----BEGIN PRIVATE KEY-----\nMC4CAQ\n-----END PRIVATE KEY----- y",
            "x -----BEGIN PRIVATE KEY-----…-----END PRIVATE KEY----- y",
        );
        says("-----BEGIN EC PRIVATE KEY-----\nMC4C", "-----BEGIN EC PRIVATE KEY-----…");
        says("otlp = \"http://me:s e@cret@a:1/x@y\"", "otlp = \"http://…@a:1/x@y\"");
        for other in [
            "",
            "http://a:1/x@y",
            "a token begins with `rhjt1-`. Copy it",
            "rhjt",
            "-----BEGIN CERTIFICATE-----\nMIIB",
            "ä€",
        ] {
            says(other, other);
        }
    }

    #[test]
    fn a_part_within_a_secret_shows_nothing_of_it() {
        let text = "key = \"\"\"-----BEGIN PRIVATE KEY-----\nMC4CAQ\n-----END PRIVATE KEY-----\"\"\"";
        let line = text.find("MC4").unwrap();
        assert_eq!(redacted_part(text, line..line + 6), "…");
        assert_eq!(redacted_part(text, 0..9), "key = \"\"\"");
    }
}
