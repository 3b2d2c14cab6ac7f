//! The errors of a source file, with their locations.

use std::fmt::Display;

use proc_macro2::{Span, TokenStream};
use serde::{Deserialize, Serialize};

/// The most problems that are reported for a file.
const PROBLEMS_MAX: usize = 50;
/// A longer message quotes a very long name or list, and is cut.
const MESSAGE_CHARS_MAX: usize = 1_000;
/// The most characters of a line that an excerpt shows.
const EXCERPT_CHARS_MAX: usize = 140;
const TAB: &str = "    ";

/// Why a source file was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Whether the text is too large or too deeply nested to be checked.
    pub exceeds_limit: bool,
    /// The first problems, in the order of the file. There is at least one.
    pub problems: Vec<Problem>,
    /// The number of further problems.
    pub omitted: usize,
}

/// One error in a source file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Problem {
    /// The line, from 1.
    pub line: usize,
    /// The first character in the line, from 1.
    pub column: usize,
    /// The line of the last character.
    pub end_line: usize,
    /// The column after the last character.
    pub end_column: usize,
    /// The error and its remedy.
    pub message: String,
}

impl Problem {
    /// Creates a problem at the start of the file.
    pub(crate) fn of_file(message: impl Display) -> Problem {
        Problem { line: 1, column: 1, end_line: 1, end_column: 1, message: message.to_string() }
    }

    pub(crate) fn new(first: Span, last: Span, message: impl Display) -> Problem {
        let (start, mut message) = (first.start(), message.to_string());
        let end = last.end().max(first.end());
        if let Some((cut, _)) = message.char_indices().nth(MESSAGE_CHARS_MAX) {
            message.replace_range(cut.., "…");
        }
        Problem { line: start.line, column: start.column + 1, end_line: end.line, end_column: end.column + 1, message }
    }

    /// Returns two lines: the problem's line of `source` with its number, and carets under the problem.
    pub fn excerpt(&self, source: &str) -> String {
        let line = source.trim_start_matches('\u{feff}').lines().nth(self.line - 1).unwrap_or_default();
        let line: Vec<char> = line.chars().collect();
        let start = (self.column - 1).min(line.len());
        let end = if self.end_line == self.line { self.end_column - 1 } else { line.len() };
        let from = if line.len() > EXCERPT_CHARS_MAX { start.saturating_sub(EXCERPT_CHARS_MAX / 2) } else { 0 };
        let to = line.len().min(from + EXCERPT_CHARS_MAX);
        let shown = |chars: &[char]| chars.iter().collect::<String>().replace('\t', TAB);
        let (before, after) = (if from > 0 { "…" } else { "" }, if to < line.len() { "…" } else { "" });
        let indent = before.chars().count() + shown(&line[from..start]).chars().count();
        let carets = "^".repeat(shown(&line[start..end.clamp(start, to)]).chars().count().max(1));
        let (number, text) = (self.line, shown(&line[from..to]));
        format!("{number:>5} | {before}{text}{after}\n      | {:indent$}{carets}\n", "")
    }
}

impl Refusal {
    pub(crate) fn of(problem: Problem) -> Refusal {
        Refusal { exceeds_limit: false, problems: vec![problem], omitted: 0 }
    }

    pub(crate) fn at_limit(problem: Problem) -> Refusal {
        Refusal { exceeds_limit: true, ..Refusal::of(problem) }
    }
}

/// Collects the problems of a file.
pub(crate) struct Problems {
    found: Vec<Problem>,
    /// The parser's name for the file.
    file: Option<String>,
    /// The location of a problem in generated code, which has none: the item that is being checked.
    pub item: Option<Span>,
}

impl Problems {
    pub fn new(file: &TokenStream) -> Problems {
        Problems {
            found: Vec::new(),
            file: file.clone().into_iter().next().map(|first| first.span().file()),
            item: None,
        }
    }

    pub fn at(&mut self, span: Span, message: impl Display) {
        self.between(span, span, message);
    }

    /// Reports a problem from the token `first` to the token `last`.
    pub fn between(&mut self, first: Span, last: Span, message: impl Display) {
        let in_file = |span: &Span| self.file.as_ref() == Some(&span.file());
        let problem = match Some(first).filter(in_file).or(self.item) {
            Some(first) => Problem::new(first, Some(last).filter(in_file).unwrap_or(first), message),
            None => Problem::of_file(message),
        };
        self.found.push(problem);
    }

    pub fn extend(&mut self, errors: syn::Error) {
        errors.into_iter().for_each(|error| self.at(error.span(), error));
    }

    pub fn count(&self) -> usize {
        self.found.len()
    }

    /// Returns the problems, with one for each location.
    pub fn take(&mut self) -> Result<(), Refusal> {
        let mut problems = std::mem::take(&mut self.found);
        problems.sort_by_key(|problem| (problem.line, problem.column));
        problems.dedup_by_key(|problem| (problem.line, problem.column));
        let omitted = problems.len().saturating_sub(PROBLEMS_MAX);
        problems.truncate(PROBLEMS_MAX);
        if problems.is_empty() { Ok(()) } else { Err(Refusal { exceeds_limit: false, problems, omitted }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(source: &str, (line, column): (usize, usize), (end_line, end_column): (usize, usize)) -> String {
        Problem { line, column, end_line, end_column, message: String::new() }.excerpt(source)
    }

    #[test]
    fn the_carets_are_under_the_problem() {
        assert_eq!(excerpt("a\r\n\té = bc;\r\n", (2, 6), (2, 8)), "    2 |     é = bc;\n      |         ^^\n");
        assert_eq!(excerpt("\u{feff}if a {\n}", (1, 4), (2, 2)), "    1 | if a {\n      |    ^^^\n");
        assert_eq!(excerpt("", (1, 1), (1, 1)), "    1 | \n      | ^\n");
    }

    #[test]
    fn a_long_line_is_cut_around_the_problem() {
        let shown = excerpt(&format!("{0}x{0}", "-".repeat(1_000)), (1, 1_001), (1, 1_002));
        let [line, carets] = shown.lines().collect::<Vec<_>>()[..] else { panic!("{shown}") };
        assert_eq!(line.chars().position(|c| c == 'x'), carets.find('^'));
        assert!(line.chars().count() < 160 && line.ends_with('…'), "{line}");
    }
}
