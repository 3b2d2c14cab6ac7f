//! Parses a filter by recursive descent.
//!
//! ```text
//! any        = all { "or" all }
//! all        = unary { "and" unary }
//! unary      = "not" unary | "(" any ")" | comparison
//! comparison = path operator constant | constant operator path | path "is" ["not"] "null" | path
//!            | path ["not"] "in" "(" constant { "," constant } ")" | path ["not"] "between" constant "and" constant
//! ```

use ringhold_actor::id::{Form, Key, UntypedKey};
use std::cmp::Ordering;

use ringhold_actor::schema::Type;

use super::Condition;
use super::constant::{Constant, Usage};
use crate::error::Error;
use crate::path::{Kind, Literal, Path, PathSyntax};
use crate::reader::{Reader, with_form};
use crate::tokens::{NO_ARITHMETIC, Token, Tokens};

const COMPARISONS_MAX: usize = 64;
/// How deep parentheses and `not` may nest, which bounds the stack of parsing and of evaluation.
const DEPTH_MAX: usize = 64;

const TWO_FIELDS: &str = "a field can only be compared with a constant, not with another field";

#[derive(Clone, Copy)]
enum Operator {
    Equal { is_negated: bool },
    Beyond { side: Ordering, or_equal: bool },
}

const OPERATORS: [(&str, Operator); 8] = [
    ("=", Operator::Equal { is_negated: false }),
    ("==", Operator::Equal { is_negated: false }),
    ("!=", Operator::Equal { is_negated: true }),
    ("<>", Operator::Equal { is_negated: true }),
    ("<", Operator::Beyond { side: Ordering::Less, or_equal: false }),
    ("<=", Operator::Beyond { side: Ordering::Less, or_equal: true }),
    (">", Operator::Beyond { side: Ordering::Greater, or_equal: false }),
    (">=", Operator::Beyond { side: Ordering::Greater, or_equal: true }),
];

/// A value with its offset in the text.
type Located<T> = (usize, T);

struct Parser<'a> {
    tokens: Tokens<'a>,
    state: &'a Type,
    comparisons: usize,
}

pub(super) fn condition(text: &str, state: &Type) -> Result<Condition, Error> {
    let mut parser = Parser { tokens: Tokens::new(text, "the filter", "_faults > 0")?, state, comparisons: 0 };
    let condition = parser.any(0)?;
    match parser.tokens.peek() {
        Token::End => Ok(condition),
        Token::Symbol(")") => Err(parser.tokens.error(parser.tokens.at(), "this `)` has no `(`")),
        _ => Err(parser.unexpected("`and`, `or` or the end")),
    }
}

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Result<Condition, Error> {
        let mut parts = vec![self.all(depth)?];
        while self.tokens.take("or") {
            parts.push(self.all(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Condition::Any(parts) })
    }

    fn all(&mut self, depth: usize) -> Result<Condition, Error> {
        let mut parts = vec![self.unary(depth)?];
        while self.tokens.take("and") {
            parts.push(self.unary(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Condition::All(parts) })
    }

    fn unary(&mut self, depth: usize) -> Result<Condition, Error> {
        let at = self.tokens.at();
        if depth > DEPTH_MAX {
            let what = format!("parentheses and `not` nest more than {DEPTH_MAX} deep: simplify the filter");
            return Err(self.tokens.error(at, what));
        }
        // In `not = 1`, the word is a field.
        if operator(self.tokens.peek_past(1)).is_none() && self.tokens.take("not") {
            return Ok(self.unary(depth + 1)?.negated_if(true));
        }
        if !self.tokens.take("(") {
            return self.comparison();
        }
        let inner = self.any(depth + 1)?;
        match self.tokens.peek() {
            Token::Symbol(")") => self.tokens.skip(),
            Token::End => return Err(self.tokens.error(at, "this `(` has no `)`")),
            _ => return Err(self.unexpected("`and`, `or` or `)`")),
        }
        Ok(inner)
    }

    fn comparison(&mut self) -> Result<Condition, Error> {
        let at = self.tokens.at();
        self.comparisons += 1;
        if self.comparisons > COMPARISONS_MAX {
            let what =
                format!("the filter has more than {COMPARISONS_MAX} comparisons; a list, `in (…)`, counts as one");
            return Err(self.tokens.error(at, what));
        }
        if !matches!(self.tokens.peek(), Token::Word(_) | Token::Backticked(_)) {
            let literal = Literal::parse(&mut self.tokens, "a comparison")?;
            return self.constant_first((at, literal));
        }
        let syntax = PathSyntax::parse(&mut self.tokens)?;
        if self.tokens.is("(") && !["and", "or"].iter().any(|word| syntax.first.eq_ignore_ascii_case(word)) {
            return Err(self.tokens.error(at, "there are no functions: compare a field with a constant"));
        }
        match (self.resolve(&syntax), syntax.as_literal()) {
            (Ok(path), _) => self.field_first((at, path)),
            (Err(_), Some(_)) if ["and", "or"].iter().any(|word| syntax.first.eq_ignore_ascii_case(word)) => {
                Err(self.tokens.error(at, format!("expected a comparison, found `{}`", syntax.first)))
            }
            // A word that is not a field may be a constant, as in `Open = status`.
            (Err(unknown), Some(word)) => self.constant_first((at, word)).map_err(|_| unknown),
            (Err(unknown), None) => Err(unknown),
        }
    }

    fn constant_first(&mut self, literal: Located<Literal>) -> Result<Condition, Error> {
        let no_field = match literal.1 {
            Literal::Text(_) => "this comparison has no field: quotes make text, so write a field without them",
            _ => "this comparison has no field: compare a field with a constant",
        };
        let Some(operator) = operator(self.tokens.peek()) else { return Err(self.tokens.error(literal.0, no_field)) };
        self.tokens.skip();
        if matches!(self.tokens.peek(), Token::Text(_) | Token::Number(_) | Token::Symbol("-" | "+")) {
            return Err(self.tokens.error(literal.0, no_field));
        }
        let path = (self.tokens.at(), Path::parse(&mut self.tokens, self.state)?);
        let mirrored = match operator {
            Operator::Equal { .. } => operator,
            Operator::Beyond { side, or_equal } => Operator::Beyond { side: side.reverse(), or_equal },
        };
        self.compare(path, mirrored, literal)
    }

    fn field_first(&mut self, path: Located<Path>) -> Result<Condition, Error> {
        if let Some(operator) = operator(self.tokens.peek()) {
            self.tokens.skip();
            let literal = self.literal()?;
            return self.compare(path, operator, literal);
        }
        if self.tokens.take("is") {
            return self.null_test(path.1);
        }
        let is_negated = self.tokens.take("not");
        if self.tokens.take("in") {
            let literals = self.list()?;
            return Ok(self.one_of(path, &literals)?.negated_if(is_negated));
        }
        if self.tokens.take("between") {
            return Ok(self.between(path)?.negated_if(is_negated));
        }
        if is_negated {
            return Err(self.unexpected("`in` or `between` after `not`"));
        }
        self.flag(path)
    }

    /// Compiles a bool that stands alone.
    fn flag(&self, (at, mut path): Located<Path>) -> Result<Condition, Error> {
        while path.enter_option() {}
        if !matches!(path.kind, Kind::Value(Type::Bool)) {
            return Err(self.unexpected(&format!("an operator such as `=`, `<`, `in` or `is` after `{}`", path.name)));
        }
        self.one_of((at, path), &[(at, Literal::Word("true"))])
    }

    fn null_test(&mut self, mut path: Path) -> Result<Condition, Error> {
        let is_null = !self.tokens.take("not");
        if !self.tokens.take("null") {
            return Err(self.tokens.expected("`null` (compare other values with `=`)"));
        }
        if matches!(path.kind, Kind::NoName) {
            let never = Condition::Any(Vec::new());
            return Ok(never.negated_if(is_null));
        }
        let is_option = matches!(&path.kind, Kind::Value(ty) if ty.is_option());
        let reader = if is_option { None } else { Reader::new(&mut path, "compared").ok() };
        let is_set = reader.map_or_else(|| Condition::Present(path.into_presence()), Condition::Readable);
        Ok(is_set.negated_if(is_null))
    }

    fn list(&mut self) -> Result<Vec<Located<Literal<'a>>>, Error> {
        if !self.tokens.take("(") {
            return Err(self.tokens.expected("a list in parentheses, such as `(1, 2)`"));
        }
        let mut literals = vec![self.literal()?];
        while self.tokens.take(",") {
            literals.push(self.literal()?);
        }
        if self.tokens.take(")") { Ok(literals) } else { Err(self.tokens.expected("`,` or `)`")) }
    }

    fn between(&mut self, path: Located<Path>) -> Result<Condition, Error> {
        let low = self.literal()?;
        if !self.tokens.take("and") {
            return Err(self.tokens.expected("`and` and the upper bound"));
        }
        let high = self.literal()?;
        let bound = |side, literal| self.compare(path.clone(), Operator::Beyond { side, or_equal: true }, literal);
        Ok(Condition::All(vec![bound(Ordering::Greater, low)?, bound(Ordering::Less, high)?]))
    }

    /// Reads the constant that a field is compared with.
    fn literal(&mut self) -> Result<Located<Literal<'a>>, Error> {
        let at = self.tokens.at();
        if !matches!(self.tokens.peek(), Token::Word(_) | Token::Backticked(_)) {
            return Ok((at, Literal::parse(&mut self.tokens, "a constant")?));
        }
        let syntax = PathSyntax::parse(&mut self.tokens)?;
        match syntax.as_literal() {
            Some(word) => Ok((at, word)),
            None if self.resolve(&syntax).is_ok() => Err(self.tokens.error(at, TWO_FIELDS)),
            None => Err(self.tokens.error(at, "expected a constant: a number, text in quotes, or a variant alone")),
        }
    }

    fn compare(
        &self,
        mut path: Located<Path>,
        operator: Operator,
        literal: Located<Literal>,
    ) -> Result<Condition, Error> {
        match operator {
            Operator::Equal { is_negated } => Ok(self.one_of(path, &[literal])?.negated_if(is_negated)),
            Operator::Beyond { side, or_equal } => {
                let reader = self.reader(&mut path)?;
                let constant = self.constant(&literal, &path.1, Usage::Range)?;
                Ok(Condition::Beyond { reader, constant, side, or_equal })
            }
        }
    }

    fn one_of(&self, mut path: Located<Path>, literals: &[Located<Literal>]) -> Result<Condition, Error> {
        // Names are compared by their keys, so that `_name = 'hash:…'` finds an actor whose name cannot be shown.
        let is_text = |(_, literal): &Located<Literal>| matches!(literal, Literal::Text(_));
        if matches!(path.1.kind, Kind::Name) && literals.iter().all(is_text)
            || matches!(path.1.kind, Kind::Key) && literals.iter().any(is_text)
        {
            return self.one_of_keys(&path.1, literals);
        }
        let reader = self.reader(&mut path)?;
        let constants = literals.iter().map(|literal| self.constant(literal, &path.1, Usage::Equality));
        let mut constants = constants.collect::<Result<Vec<_>, _>>()?;
        Constant::sort(&mut constants);
        Ok(Condition::OneOf(reader, constants))
    }

    /// Compares an untyped key. Text never matches an actor with the other form, while a number stands for the bits alone.
    fn one_of_keys(&self, path: &Path, literals: &[Located<Literal>]) -> Result<Condition, Error> {
        let mut constants = Vec::new();
        for literal in literals {
            let wanted = match literal {
                (at, Literal::Text(text)) => Key::parse(text).map_err(|why| self.tokens.error(*at, why))?,
                _ => match self.constant(literal, path, Usage::Equality)? {
                    Constant::Integer { floor, has_fraction: false } if let Ok(bits) = u64::try_from(floor) => {
                        UntypedKey { key: Key(bits), form: Form::Unknown }
                    }
                    _ => continue,
                },
            };
            let forms =
                [Form::Unknown, Form::Number, Form::Name].into_iter().filter(|form| !form.conflicts_with(wanted.form));
            constants.extend(forms.map(|form| Constant::integer(with_form(UntypedKey { form, ..wanted }))));
        }
        Constant::sort(&mut constants);
        Ok(Condition::OneOf(Reader::of_untyped_key(path), constants))
    }

    fn reader(&self, (at, path): &mut Located<Path>) -> Result<Reader, Error> {
        Reader::new(path, "compared").map_err(|what| self.tokens.error(*at, what))
    }

    fn constant(&self, (at, literal): &Located<Literal>, path: &Path, usage: Usage) -> Result<Constant, Error> {
        Constant::new(literal, path, usage).map_err(|what| {
            let is_field =
                |word| Path::own_columns(self.state).chain(Path::fields(self.state)).any(|field| field.name == word);
            match literal {
                Literal::Word(word) if is_field(*word) => self.tokens.error(*at, TWO_FIELDS),
                _ => self.tokens.error(*at, what),
            }
        })
    }

    fn resolve(&self, syntax: &PathSyntax) -> Result<Path, Error> {
        Path::resolve(syntax, &self.tokens, self.state)
    }

    /// Returns the error for the next token, with advice if it is a habit from another language.
    fn unexpected(&self, wanted: &str) -> Error {
        let what = match self.tokens.peek() {
            Token::Symbol("+" | "-" | "*") => NO_ARITHMETIC,
            Token::Symbol(",") => "join comparisons with `and` or `or`, and write a number without commas, 1_000",
            token if operator(token).is_some() => "comparisons cannot be chained: use `and` or `between`",
            token if token.is("like") || token.is("ilike") => {
                "there is no `like`: for text that begins with 'ab', write `FIELD >= 'ab' and FIELD < 'ac'`"
            }
            _ => return self.tokens.expected(wanted),
        };
        self.tokens.error(self.tokens.at(), what)
    }
}

fn operator(token: &Token) -> Option<Operator> {
    OPERATORS.iter().find(|(symbol, _)| token.is(symbol)).map(|(_, operator)| *operator)
}
