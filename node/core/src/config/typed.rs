//! Finds characters that other programs put into text: typographic quotes, no-break spaces, separators between digits.
//! TOML accepts none of them, and a parser's message about such a line does not name the cause.

/// Returns the rule that a line breaks, in words that follow "must be", and the corrected line. Returns `None` if the
/// line has no such characters.
pub fn mistyped(line: &str) -> Option<(String, String)> {
    let line = line.trim_end_matches(['\r', '\n']);
    let mut rules: Vec<String> = Vec::new();
    let mut add = |rule: String| (!rules.contains(&rule)).then(|| rules.push(rule));
    let mut plain = String::new();
    for (at, c) in line.char_indices() {
        match meant(c).filter(|_| !is_within_string_or_comment(line, at)) {
            None => plain.push(c),
            Some(Meant::Quote(quote)) => {
                add("in straight quotes, \" or '".into());
                plain.push(quote);
            }
            Some(Meant::Space) => {
                add(format!("without special spaces: there is a {} (U+{:04X})", name(c), c as u32));
                plain.push(' ');
            }
            Some(Meant::Nothing) => {
                add(format!("without invisible characters: there is a U+{:04X}", c as u32));
            }
        }
    }
    if let Some(joined) = joined_digits(&plain) {
        add("a number without separators between its digits".into());
        plain = joined;
    }
    (!rules.is_empty()).then(|| (rules.join("; "), plain.trim().to_string()))
}

/// The plain character that a typographic character stands for.
enum Meant {
    Quote(char),
    Space,
    Nothing,
}

fn meant(c: char) -> Option<Meant> {
    match c {
        '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{ff02}' => Some(Meant::Quote('"')),
        '\u{2018}'..='\u{201b}' | '\u{ff07}' => Some(Meant::Quote('\'')),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => Some(Meant::Nothing),
        c if !c.is_ascii() && c.is_whitespace() => Some(Meant::Space),
        _ => None,
    }
}

fn name(space: char) -> &'static str {
    if matches!(space, '\u{a0}' | '\u{202f}') { "no-break space" } else { "space of another width" }
}

/// Returns whether this offset is in a comment, or in a straight-quoted string that ends on the same line.
fn is_within_string_or_comment(line: &str, place: usize) -> bool {
    let mut at = 0;
    while let Some(next) = line[at..].find(['"', '\'', '#']).map(|next| at + next).filter(|next| *next < place) {
        let quote = line[next..].chars().next().expect("it was found there");
        if quote == '#' {
            return true;
        }
        match end_of_string(&line[next + 1..], quote) {
            Some(len) if next + 1 + len > place => return true,
            Some(len) => at = next + 1 + len + 1,
            None => at = next + 1,
        }
    }
    false
}

/// Returns the position of the quote that ends a string.
fn end_of_string(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    text.char_indices().find_map(|(at, c)| {
        let ends = c == quote && !escaped;
        escaped = c == '\\' && quote == '"' && !escaped;
        ends.then_some(at)
    })
}

/// Returns `memory = 1,000,000` without its commas. Also removes points, apostrophes and spaces, if all groups have
/// three digits.
fn joined_digits(line: &str) -> Option<String> {
    let (field, value) = line.split_once('=')?;
    let (value, comment) = value.split_at(value.find('#').unwrap_or(value.len()));
    let digits = without_separators(value.trim())?;
    Some(format!("{field}= {digits} {comment}"))
}

/// Returns the digits of a number that has separators between thousands.
pub fn without_separators(number: &str) -> Option<String> {
    let separator = number.chars().find(|c| !c.is_ascii_digit()).filter(|c| ",.' ’\u{a0}\u{202f}_".contains(*c))?;
    let mut groups = number.split(separator);
    let is_group = |group: &str| group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit());
    let first = groups.next().filter(|first| (1..=3).contains(&first.len()))?;
    groups.all(is_group).then(|| first.to_string() + &number[first.len()..].replace(separator, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_named_and_the_line_given_as_it_should_be() {
        let says = |line: &str, cause: &str, plain: &str| {
            let (rule, found) = mistyped(line).unwrap_or_else(|| panic!("nothing in {line}"));
            assert!(rule.contains(cause), "{rule}");
            assert_eq!(found, plain);
        };
        says("name = “a”", "straight quotes", "name = \"a\"");
        says("name = \"a”", "straight quotes", "name = \"a\"");
        says("name = ‘a’ # “x”", "straight quotes", "name = 'a' # “x”");
        says("name\u{a0}= \"a\u{a0}b\"", "no-break space (U+00A0)", "name = \"a\u{a0}b\"");
        says("\u{200b}name = \"a\"", "U+200B", "name = \"a\"");
        for number in ["1,000,000", "1.000.000", "1 000 000", "1'000'000", "1\u{a0}000\u{a0}000"] {
            says(&format!("bytes = {number}"), "", "bytes = 1000000");
        }
        says("bytes = 65,536 # or “more”", "without separators", "bytes = 65536 # or “more”");
    }

    #[test]
    fn other_lines_have_none_of_that() {
        for line in
            ["", "a = = 4", "a = \"“x” \u{a0}\"", "a = 1 # 2,000", "a = 1,00", "a = [1, 2]", "a = 'it''s'", "[a"]
        {
            assert_eq!(mistyped(line), None, "{line}");
        }
        assert_eq!(without_separators("1000"), None);
        assert_eq!(without_separators("1,000.5"), None);
    }
}
