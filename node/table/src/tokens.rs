//! Splits a filter, an order or a list of columns into tokens.
//!
//! No word is reserved: the place of a word decides whether it is a keyword or a field.

use crate::error::{Error, excerpt};

const TEXT_BYTES_MAX: usize = 4096;

/// Longer symbols precede their prefixes.
const SYMBOLS: [&str; 17] = ["==", "!=", "<>", "<=", ">=", "=", "<", ">", "(", ")", "[", "]", ",", ".", "-", "+", "*"];

/// Operators of other languages, each with its equivalent here.
const FOREIGN: [(&str, &str); 9] = [
    ("&&", "and"),
    ("&", "and"),
    ("||", "or"),
    ("|", "or"),
    ("===", "="),
    ("!==", "!="),
    ("=>", ">="),
    ("=<", "<="),
    ("::", "."),
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token<'a> {
    Word(&'a str),
    /// A field's name in backticks.
    Backticked(&'a str),
    /// Text in single or double quotes, without them.
    Text(String),
    /// A token that starts like a number, without a sign. It is validated where it is used.
    Number(&'a str),
    Symbol(&'static str),
    End,
}

/// The tokens of a text, and the position of the next one.
pub(crate) struct Tokens<'a> {
    text: &'a str,
    /// Each with its offset. The last is `End`.
    tokens: Vec<(usize, Token<'a>)>,
    next: usize,
}

impl<'a> Tokens<'a> {
    /// Splits a text. `subject` names it in errors, and `example` shows a valid one.
    pub fn new(text: &'a str, subject: &str, example: &str) -> Result<Tokens<'a>, Error> {
        if text.len() > TEXT_BYTES_MAX {
            let what = format!("{subject} has {} bytes, and the limit is {TEXT_BYTES_MAX}: shorten it", text.len());
            return Err(Error::new(text, text.floor_char_boundary(TEXT_BYTES_MAX), &what));
        }
        if text.trim().is_empty() {
            return Err(Error::new(text, 0, &format!("{subject} is empty: write, for example, `{example}`")));
        }
        let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
        while !rest.is_empty() {
            let at = text.len() - rest.len();
            let (token, len) = first_token(&text[..at], rest).map_err(|what| Error::new(text, at, &what))?;
            tokens.push((at, token));
            rest = rest[len..].trim_start();
        }
        tokens.push((text.trim_end().len(), Token::End));
        Ok(Tokens { text, tokens, next: 0 })
    }

    pub fn peek(&self) -> &Token<'a> {
        self.peek_past(0)
    }

    /// Returns the token that follows the next `skipped`.
    pub fn peek_past(&self, skipped: usize) -> &Token<'a> {
        &self.tokens[(self.next + skipped).min(self.tokens.len() - 1)].1
    }

    /// Returns the offset of the next token.
    pub fn at(&self) -> usize {
        self.tokens[self.next].0
    }

    pub fn skip(&mut self) {
        self.next = (self.next + 1).min(self.tokens.len() - 1);
    }

    /// Returns whether the next token is this symbol, or this keyword in any case.
    pub fn is(&self, wanted: &str) -> bool {
        self.peek().is(wanted)
    }

    /// Skips the next token if it is this symbol or keyword.
    pub fn take(&mut self, wanted: &str) -> bool {
        let found = self.is(wanted);
        if found {
            self.skip();
        }
        found
    }

    pub fn error(&self, at: usize, what: impl AsRef<str>) -> Error {
        Error::new(self.text, at, what.as_ref())
    }

    /// Returns the error for an unexpected next token.
    pub fn expected(&self, wanted: &str) -> Error {
        let found = match self.peek() {
            Token::End => return self.error(self.at(), format!("the text ends too early: expected {wanted}")),
            Token::Text(text) => format!("the text '{}'", excerpt(text)),
            Token::Word(text) | Token::Backticked(text) | Token::Number(text) => format!("`{}`", excerpt(text)),
            Token::Symbol(symbol) => format!("`{symbol}`"),
        };
        self.error(self.at(), format!("expected {wanted}, found {found}"))
    }
}

impl Token<'_> {
    pub fn is(&self, wanted: &str) -> bool {
        matches!(self, Token::Word(text) | Token::Symbol(text) if text.eq_ignore_ascii_case(wanted))
    }
}

/// Returns the token at the start of `rest`, and its length in bytes.
fn first_token<'a>(before: &str, rest: &'a str) -> Result<(Token<'a>, usize), String> {
    let first = rest.chars().next().expect("there is more text");
    let length_of = |is_part: fn(char) -> bool| rest.find(|c| !is_part(c)).unwrap_or(rest.len());
    let follows_path = before.ends_with(|c| is_word_part(c) || c == ']' || c == '`');
    let is_fraction = first == '.' && !follows_path && rest[1..].starts_with(|c: char| c.is_ascii_digit());
    if first.is_ascii_digit() || is_fraction {
        // In `pairs.0.1`, each number is a position in a tuple.
        let len = if before.ends_with('.') && !is_fraction { length_of(is_word_part) } else { number_length(rest) };
        return Ok((Token::Number(&rest[..len]), len));
    }
    if is_word_part(first) {
        let len = length_of(is_word_part);
        return Ok((Token::Word(&rest[..len]), len));
    }
    if let Some((foreign, ours)) = FOREIGN.iter().find(|(foreign, _)| rest.starts_with(foreign)) {
        return Err(format!("write `{ours}` instead of `{foreign}`"));
    }
    if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
        return Ok((Token::Symbol(symbol), symbol.len()));
    }
    match first {
        '\'' | '"' => quoted(rest, first),
        '`' => match rest[1..].find('`') {
            Some(len) => Ok((Token::Backticked(&rest[1..=len]), len + 2)),
            None => Err("this name has no closing backtick".into()),
        },
        '!' => Err("write `not` instead of `!`".into()),
        '‘' | '’' | '“' | '”' | '„' | '«' | '»' | '´' => {
            Err(format!("{first} is a typographic quote: write text in straight quotes, ' or \""))
        }
        '−' | '–' | '—' => Err(format!("`{first}` is a typographic dash: write `-`")),
        '/' | '%' => Err(NO_ARITHMETIC.into()),
        _ => Err(format!("unexpected character `{first}` (U+{:04X}); text belongs in quotes", u32::from(first))),
    }
}

pub(crate) const NO_ARITHMETIC: &str = "there is no arithmetic: compare a field with a constant";

fn is_word_part(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Includes letters and further points, so that `10k` and `1.2.3` are each refused as a whole.
fn number_length(text: &str) -> usize {
    let is_part = |(at, c): (usize, char)| {
        is_word_part(c) || c == '.' || matches!(c, '+' | '-') && text[..at].ends_with(['e', 'E'])
    };
    text.char_indices().find(|part| !is_part(*part)).map_or(text.len(), |(at, _)| at)
}

/// Reads text in quotes, in which two quotes stand for one.
fn quoted(source: &str, quote: char) -> Result<(Token<'static>, usize), String> {
    let (mut text, mut rest) = (String::new(), &source[1..]);
    while let Some((part, after)) = rest.split_once(quote) {
        text.push_str(part);
        let Some(more) = after.strip_prefix(quote) else { return Ok((Token::Text(text), source.len() - after.len())) };
        text.push(quote);
        rest = more;
    }
    Err(format!("this text has no closing {quote}; to have a quote in a text, write it twice"))
}
