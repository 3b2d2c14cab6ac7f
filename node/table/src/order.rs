//! Orders: sort keys whose bytes compare as their rows do.

use ringhold_actor::id::NameBuffer;
use ringhold_actor::schema::Type;

use crate::Row;
use crate::error::Error;
use crate::path::Path;
use crate::reader::{Comparable, Reader};
use crate::tokens::{Token, Tokens};

/// Every row that is being sorted has a key in memory. This limit leaves out its `String`s.
const KEY_BYTES_MAX: usize = 1024;
/// The byte that follows a `String` in a key.
const STRING_END: u8 = 0;

/// The byte before each value of a key. It is the same in both directions, so that NaN and null are always last.
#[repr(u8)]
enum Rank {
    Value,
    NotANumber,
    Null,
}

/// An order of rows, such as `balance desc, _name`, compiled for one state type.
///
/// Rows that are otherwise equal are in the order of their keys as numbers. NaN and then null are last in both directions.
#[derive(Clone, Debug)]
pub struct Order {
    terms: Vec<Term>,
}

#[derive(Clone, Debug)]
struct Term {
    reader: Reader,
    is_descending: bool,
}

impl Order {
    /// Compiles an order for rows with this state.
    ///
    /// # Errors
    /// If the text is blank, names a field that is unknown or cannot be sorted, or needs a sort key of more than 1 KiB.
    pub fn parse(text: &str, state: &Type) -> Result<Order, Error> {
        let mut tokens = Tokens::new(text, "the sort order", "_handled desc")?;
        let mut order = Order { terms: Vec::new() };
        let mut key_bytes = size_of::<u64>();
        loop {
            let at = tokens.at();
            let term = Term::parse(&mut tokens, state)?;
            key_bytes += size_of::<Rank>() + term.reader.value_bytes().unwrap_or(0);
            if key_bytes > KEY_BYTES_MAX {
                let what = format!(
                    "with this field a sort key has {key_bytes} bytes, and the limit is {KEY_BYTES_MAX}: sort by fewer or shorter fields"
                );
                return Err(tokens.error(at, what));
            }
            order.terms.push(term);
            if *tokens.peek() == Token::End {
                return Ok(order);
            }
            if !tokens.take(",") {
                return Err(tokens.expected("`asc`, `desc`, `,` or the end"));
            }
        }
    }

    /// Returns the length of the sort key at the start of `bytes`, or `None` if it is cut off.
    #[inline]
    pub fn key_bytes(&self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        for term in &self.terms {
            let end = if term.is_descending { !STRING_END } else { STRING_END };
            at += size_of::<Rank>();
            at += match term.reader.value_bytes() {
                Some(fixed) => fixed,
                None => bytes.get(at..)?.iter().position(|byte| *byte == end)? + 1,
            };
        }
        Some(at + size_of::<u64>()).filter(|end| *end <= bytes.len())
    }

    /// Appends a row's sort key. Keys compare as byte strings, and end with the actor's key (big-endian), so no two are equal.
    ///
    /// # Panics
    /// If the row's state is shorter than the type that the order was compiled for.
    pub fn push_key(&self, row: &Row, out: &mut Vec<u8>) {
        for term in &self.terms {
            let start = out.len();
            out.resize(start + size_of::<Rank>() + term.reader.value_bytes().unwrap_or(0), 0);
            let rank = match term.reader.value_bytes() {
                Some(_) => term.encode(row, &mut out[start + 1..]),
                None => term.push_string(row, out),
            };
            out[start] = rank as u8;
            if term.is_descending {
                out[start + 1..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
        out.extend(row.key.0.to_be_bytes());
    }
}

impl Term {
    fn parse(tokens: &mut Tokens, state: &Type) -> Result<Term, Error> {
        let has_minus = tokens.take("-");
        let at = tokens.at();
        let mut path = Path::parse(tokens, state)?;
        let reader = Reader::new(&mut path, "sorted").map_err(|what| tokens.error(at, what))?;
        if has_minus && (tokens.is("asc") || tokens.is("desc")) {
            return Err(tokens.error(tokens.at(), "`-` already means `desc`: give the direction once"));
        }
        let is_descending = has_minus || !tokens.take("asc") && tokens.take("desc");
        Ok(Term { reader, is_descending })
    }

    /// Writes the row's value over zeros.
    #[inline]
    fn encode(&self, row: &Row, to: &mut [u8]) -> Rank {
        match self.reader.read(row, &mut NameBuffer::default()) {
            None => return Rank::Null,
            Some(Comparable::Float(float)) if float.is_nan() => return Rank::NotANumber,
            Some(Comparable::Float(float)) => {
                // Adding zero turns -0.0 into 0.0. The bits of a negative float grow as it falls.
                let bits = (float + 0.0).to_bits();
                to.copy_from_slice(&if float < 0.0 { !bits } else { bits | 1 << 63 }.to_be_bytes());
            }
            Some(Comparable::Integer(integer)) => {
                to.copy_from_slice(&integer.to_be_bytes()[size_of::<i128>() - to.len()..]);
                to[0] ^= u8::from(self.reader.is_signed()) << 7;
            }
            Some(Comparable::Text(text)) => to[..text.len()].copy_from_slice(text),
        }
        Rank::Value
    }

    /// Appends the row's `String`. UTF-8 has no byte `ff`, so each byte can be raised above [`STRING_END`].
    fn push_string(&self, row: &Row, out: &mut Vec<u8>) -> Rank {
        let mut rank = Rank::Null;
        if let Some(Comparable::Text(text)) = self.reader.read(row, &mut NameBuffer::default()) {
            out.extend(text.iter().map(|byte| byte.saturating_add(1)));
            rank = Rank::Value;
        }
        out.push(STRING_END);
        rank
    }
}
