//! Errors with their source locations. All errors of a module are collected, so that the user sees them at once.

use std::cell::RefCell;
use std::fmt::Display;

use proc_macro2::{Delimiter, Ident, Span, TokenStream, TokenTree};
use quote::ToTokens;

/// A range in the user's source, given by its first and its last token.
#[derive(Clone, Copy)]
pub struct At {
    pub start: Span,
    pub end: Span,
}

impl At {
    pub fn of(tokens: &impl ToTokens) -> At {
        let mut trees = tokens.to_token_stream().into_iter();
        let Some(first) = trees.next() else {
            return At::from(Span::call_site());
        };
        let last = trees.last().unwrap_or_else(|| first.clone());
        let start = if let TokenTree::Group(group) = &first { group.span_open() } else { first.span() };
        let end = if let TokenTree::Group(group) = &last { group.span_close() } else { last.span() };
        At { start, end }
    }
}

impl From<Span> for At {
    fn from(span: Span) -> At {
        At { start: span, end: span }
    }
}

/// `syn::Error::new_spanned` underlines from the first token to the last: two tokens carry the place.
impl ToTokens for At {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        tokens.extend([Ident::new("_start", self.start), Ident::new("_end", self.end)]);
    }
}

/// The errors found so far.
#[derive(Default)]
pub struct Errors {
    list: RefCell<Vec<syn::Error>>,
}

impl Errors {
    /// Reports an error at these tokens.
    pub fn at(&self, tokens: &impl ToTokens, message: impl Display) {
        self.push(syn::Error::new_spanned(At::of(tokens), message));
    }

    pub fn push(&self, error: syn::Error) {
        self.list.borrow_mut().push(error);
    }

    /// Removes and returns the errors after the first `count`.
    pub fn take_from(&self, count: usize) -> Vec<syn::Error> {
        self.list.borrow_mut().split_off(count)
    }

    pub fn count(&self) -> usize {
        self.list.borrow().len()
    }

    /// All errors as one, or nothing.
    pub fn into_result(self) -> syn::Result<()> {
        let combined = self.list.into_inner().into_iter().reduce(|mut all, next| {
            all.combine(next);
            all
        });
        combined.map_or(Ok(()), Err)
    }
}

/// Formats the user's tokens for a suggestion, with natural spacing. Long ones become `..`.
pub fn sketch(tokens: &impl ToTokens) -> String {
    let mut text = String::new();
    spell(tokens.to_token_stream(), &mut text);
    if text.chars().count() > 40 { "..".to_owned() } else { text }
}

/// Operators of several characters.
const LONG: [&str; 24] = [
    "<<", "<<=", ">>", ">>=", "..", "..=", "::", "&&", "||", "==", "!=", "<=", ">=", "->", "=>", "+=", "-=", "*=",
    "/=", "%=", "^=", "&=", "|=", "...",
];
const KEYWORDS: [&str; 14] =
    ["as", "in", "if", "else", "match", "return", "break", "mut", "let", "for", "while", "loop", "move", "ref"];

/// The kind of the preceding token.
#[derive(Clone, Copy, PartialEq)]
enum Before {
    /// Nothing, or something that the token follows at once.
    Nothing,
    /// A word that is not a value. An operator after it is unary.
    Keyword,
    Value,
}

fn spell(tokens: TokenStream, text: &mut String) {
    let mut before = Before::Nothing;
    let mut trees = tokens.into_iter().peekable();
    while let Some(tree) = trees.next() {
        match tree {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Parenthesis => ("(", ")"),
                    Delimiter::Bracket => ("[", "]"),
                    Delimiter::Brace => (if group.stream().is_empty() { "{" } else { "{ " }, " }"),
                    Delimiter::None => ("", ""),
                };
                let apart =
                    before == Before::Keyword || before == Before::Value && group.delimiter() == Delimiter::Brace;
                if apart {
                    text.push(' ');
                }
                text.push_str(open);
                spell(group.stream(), text);
                text.push_str(if open == "{" { "}" } else { close });
                before = Before::Value;
            }
            TokenTree::Punct(first) => {
                let mut operator = first.as_char().to_string();
                while let Some(TokenTree::Punct(next)) = trees.peek()
                    && LONG.contains(&format!("{operator}{}", next.as_char()).as_str())
                {
                    operator.push(next.as_char());
                    trees.next();
                }
                match operator.as_str() {
                    "." | "::" | "?" | ".." | "..=" => text.push_str(&operator),
                    "!" if before == Before::Value => text.push('!'),
                    "," | ";" | ":" => text.push_str(&format!("{operator} ")),
                    _ if before == Before::Value => text.push_str(&format!(" {operator} ")),
                    _ if before == Before::Keyword => text.push_str(&format!(" {operator}")),
                    _ => text.push_str(&operator),
                }
                before = if operator == "?" { Before::Value } else { Before::Nothing };
            }
            word => {
                let word = word.to_string();
                if before != Before::Nothing {
                    text.push(' ');
                }
                text.push_str(&word);
                before = if KEYWORDS.contains(&word.as_str()) { Before::Keyword } else { Before::Value };
            }
        }
    }
}
