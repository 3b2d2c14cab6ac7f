//! Finds the Python in the text of a revision that was translated from it.
//!
//! `ringhold deploy FILE.py` appends the whole file in comments. Every translation also quotes the lines that run, unless it would
//! then be too large.

use std::collections::BTreeMap;
use std::path::Path;

use ringhold_actor::schema::translated::is_translation;
use serde::Serialize;

/// Precedes each line of the whole file.
const WHOLE: &str = "//@ python ";
/// Precedes a quote, as in `//@ line 30 of bank.py: return self.balance`.
const QUOTE: &str = "//@ line ";

/// A Python file, or the lines of it that run.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct PythonFile<'a> {
    pub file: String,
    pub is_whole: bool,
    /// With their numbers.
    pub lines: Vec<(u32, &'a str)>,
}

/// Returns the exact text of the file that was deployed, or an empty one.
pub fn whole_file(text: &str) -> String {
    text.split_inclusive('\n').filter_map(|line| line.strip_prefix(WHOLE)).collect()
}

/// Returns the Python files of a revision, the deployed one first. `stored_name` is the name of the translation.
pub fn files<'a>(stored_name: &str, text: &'a str) -> Vec<PythonFile<'a>> {
    if !is_translation(text) {
        return Vec::new();
    }
    let mut files = excerpts(text);
    let lines: Vec<_> = (1..).zip(text.lines().filter_map(|line| line.strip_prefix(WHOLE))).collect();
    if !lines.is_empty() {
        let file = Path::new(stored_name).with_extension("py").to_string_lossy().into_owned();
        // Quotes have only ASCII.
        files.retain(|quoted| quoted.file != file.replace(|c: char| !c.is_ascii(), "?"));
        files.insert(0, PythonFile { file, is_whole: true, lines });
    }
    files
}

/// Returns the lines that a translation quotes, by file.
pub fn excerpts(text: &str) -> Vec<PythonFile<'_>> {
    let mut quoted = BTreeMap::<&str, BTreeMap<u32, &str>>::new();
    for (file, number, line) in text.lines().filter_map(quote) {
        quoted.entry(file).or_default().insert(number, line);
    }
    let files = quoted.into_iter();
    files.map(|(file, lines)| PythonFile { file: file.into(), is_whole: false, lines: Vec::from_iter(lines) }).collect()
}

/// Returns the name under which users know a revision's file.
pub fn shown_name(stored_name: &str, text: &str) -> String {
    match &files(stored_name, text)[..] {
        [] => stored_name.into(),
        [first, ..] if first.is_whole => first.file.clone(),
        all => all.iter().map(|one| one.file.as_str()).collect::<Vec<_>>().join(", "),
    }
}

fn quote(line: &str) -> Option<(&str, u32, &str)> {
    let (number, rest) = line.trim_start().strip_prefix(QUOTE)?.split_once(" of ")?;
    let (file, line) = rest.split_once(": ")?;
    Some((file, number.parse().ok()?, line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_translation_is_shown_as_the_python_that_it_contains() {
        let quotes = "// Translated from Python\n  //@ line 9 of caf?.py: b: int\n//@ line 2 of caf?.py: a\n//@ line 1 of util.py: c\n";
        assert_eq!(shown_name("actors.rs", quotes), "caf?.py, util.py");
        assert_eq!(files("actors.rs", quotes)[0].lines, [(2, "a"), (9, "b: int")]);
        let text = format!("{quotes}//@ python x\n//@ python \n//@ python     //@ line 1 of a.py: y");
        assert_eq!(
            (shown_name("café.rs", &text), whole_file(&text)),
            ("café.py".into(), "x\n\n    //@ line 1 of a.py: y".into())
        );
        let found = files("café.rs", &text);
        assert_eq!((found.len(), found[0].lines[1], &*found[1].file), (2, (2, ""), "util.py"));
        assert_eq!(shown_name("a.rs", "//@ python x"), "a.rs");
    }
}
