//! Paths and constants as they were written, before a type gives them a meaning.

use crate::error::Error;
use crate::number::Number;
use crate::tokens::{Token, Tokens};

#[derive(Clone, Debug)]
pub(crate) struct PathSyntax<'a> {
    pub at: usize,
    pub first: &'a str,
    /// Whether `first` was in backticks, and so can only be a field of the state.
    pub is_backticked: bool,
    /// Each with its offset in the text.
    pub rest: Vec<(usize, Segment<'a>)>,
}

#[derive(Clone, Debug)]
pub(crate) enum Segment<'a> {
    /// `.name`
    Member(&'a str),
    /// `[3]`, `['name']`
    Index(Literal<'a>),
}

/// A constant.
#[derive(Clone, Debug)]
pub(crate) enum Literal<'a> {
    Number(Number),
    Text(String),
    /// A variant, `true`, `false`, `NaN`, `inf` or `-inf`; or a mistake.
    Word(&'a str),
}

impl<'a> PathSyntax<'a> {
    pub fn parse(tokens: &mut Tokens<'a>) -> Result<PathSyntax<'a>, Error> {
        let (first, is_backticked) = match *tokens.peek() {
            Token::Word(name) => (name, false),
            Token::Backticked(name) => (name, true),
            Token::Text(_) => return Err(tokens.expected("a field, without quotes")),
            _ => return Err(tokens.expected("a field")),
        };
        let mut path = PathSyntax { at: tokens.at(), first, is_backticked, rest: Vec::new() };
        tokens.skip();
        loop {
            if tokens.take(".") {
                let (Token::Word(name) | Token::Backticked(name) | Token::Number(name)) = *tokens.peek() else {
                    return Err(tokens.expected("a field after the dot"));
                };
                path.rest.push((tokens.at(), Segment::Member(name)));
                tokens.skip();
            } else if tokens.take("[") {
                path.rest.push((tokens.at(), Segment::Index(Literal::parse(tokens, "a position or a key")?)));
                if !tokens.take("]") {
                    return Err(tokens.expected("`]`"));
                }
            } else {
                return Ok(path);
            }
        }
    }

    /// Returns the path as a constant, if it is a single word.
    pub fn as_literal(&self) -> Option<Literal<'a>> {
        (self.rest.is_empty() && !self.is_backticked).then_some(Literal::Word(self.first))
    }
}

impl<'a> Literal<'a> {
    /// Reads a constant. `wanted` names it in the error.
    pub fn parse(tokens: &mut Tokens<'a>, wanted: &str) -> Result<Literal<'a>, Error> {
        let is_negative = tokens.take("-");
        let is_signed = is_negative || tokens.take("+");
        let literal = match tokens.peek() {
            Token::Number(text) => {
                Literal::Number(Number::parse(text, is_negative).map_err(|what| tokens.error(tokens.at(), what))?)
            }
            word if is_signed && word.is("inf") => Literal::Word(if is_negative { "-inf" } else { "inf" }),
            _ if is_signed => return Err(tokens.expected("a number after the sign")),
            Token::Text(text) => Literal::Text(text.clone()),
            Token::Word(word) => Literal::Word(word),
            _ => return Err(tokens.expected(wanted)),
        };
        tokens.skip();
        Ok(literal)
    }

    pub fn as_bool(&self) -> Option<bool> {
        let Literal::Word(word) = self else { return None };
        word.to_ascii_lowercase().parse().ok()
    }

    pub fn as_integer(&self) -> Option<i128> {
        if let Literal::Number(number) = self { number.whole() } else { None }
    }
}
