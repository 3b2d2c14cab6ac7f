//! Reads JSON objects: one on each line, an array of them, or the output of `actor list --json`.
//!
//! A parsed document takes many times its size. So this module walks the array and the objects, and serde only delimits their values.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use ringhold_actor::suggest::excerpt;
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::input::{COLUMNS_MAX, Cell, Place, Problem, Record};

/// The fields of the output of `actor list --json`.
const LIST_FIELDS: [&str; 8] = ["type", "tenant", "at_us", "actors", "matching", "complete", "lacking", "error"];
/// DuckDB and Python write these floats, although JSON has no such words.
const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

type Fields<'a> = Vec<(Cow<'a, str>, Cell<'a>)>;

/// Visits the objects from the offset `start` on. Fails at the first syntax error.
pub fn each(
    text: &str,
    start: usize,
    bytes_max: usize,
    visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>,
) -> Result<(), Problem> {
    let (mut cursor, mut columns) =
        (Cursor { text, at: start, place: Place::at(start), bytes_max }, Vec::<String>::new());
    let mut row = |place: Place, fields: Option<Fields<'_>>| {
        let cells =
            fields.ok_or_else(|| "expected an object with a field for each column".to_string()).and_then(|fields| {
                let names = || fields.iter().map(|(name, _)| name.as_ref());
                if !names().eq(&columns) {
                    let mut seen = BTreeSet::new();
                    if let Some(name) = names().find(|name| !seen.insert(*name)) {
                        return Err(format!("the field `{}` is given twice", excerpt(name)));
                    }
                    columns = names().map(String::from).collect();
                }
                Ok(fields.into_iter().map(|(_, cell)| cell).collect())
            });
        visit(Record { place, columns: &columns, cells })
    };
    while let Some(first) = cursor.peek() {
        let place = cursor.begin(None);
        let flow = if first == b'[' {
            cursor.items(&mut row)?
        } else if let Some(mut actors) = cursor.listed_actors()? {
            actors.items(&mut row)?
        } else {
            row(place, cursor.object()?)
        };
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Cursor<'a> {
    text: &'a str,
    at: usize,
    /// The start of the current object, which may have up to `bytes_max` bytes.
    place: Place,
    bytes_max: usize,
}

impl<'a> Cursor<'a> {
    /// Visits the items of an array. An item that is not an object is `None`.
    fn items(
        &mut self,
        visit: &mut dyn FnMut(Place, Option<Fields<'a>>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Problem> {
        self.expect(b'[')?;
        let mut number = 0;
        while self.has_next(number, b']')? {
            number += 1;
            if visit(self.begin(Some(number)), self.object()?).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn object(&mut self) -> Result<Option<Fields<'a>>, Problem> {
        if !self.take(b'{') {
            return self.value().map(|_| None);
        }
        let mut fields = Vec::new();
        while self.has_next(fields.len(), b'}')? {
            if fields.len() == COLUMNS_MAX {
                return Err(self.place.too_wide());
            }
            fields.push((self.name()?, self.value()?));
        }
        Ok(Some(fields))
    }

    /// Skips the next value if it is the output of `actor list --json`, and returns a cursor at its actors.
    fn listed_actors(&mut self) -> Result<Option<Cursor<'a>>, Problem> {
        let (mut ahead, mut count, mut actors, mut complete) = (*self, 0, None, None);
        if !ahead.take(b'{') {
            return Ok(None);
        }
        while ahead.has_next(count, b'}')? {
            count += 1;
            match ahead.name()?.as_ref() {
                name if !LIST_FIELDS.contains(&name) => return Ok(None),
                "actors" if ahead.peek() == Some(b'[') => {
                    if actors.replace(ahead).is_some() {
                        return Ok(None);
                    }
                    let _ = ahead.items(&mut |_, _| ControlFlow::Continue(()))?;
                    ahead.begin(None);
                }
                "complete" => complete = Some(ahead.value()?),
                _ => _ = ahead.value()?,
            }
        }
        match (actors, complete) {
            (Some(_), Some(Cell::Json("true"))) => {
                *self = ahead;
                Ok(actors)
            }
            (Some(_), Some(Cell::Json("false"))) => {
                Err(self.place.problem("the list of actors is incomplete: run `ringhold actor list` again"))
            }
            _ => Ok(None),
        }
    }

    fn name(&mut self) -> Result<Cow<'a, str>, Problem> {
        if self.peek() == Some(b'"')
            && let Cell::String(name) = self.value()?
        {
            return self.expect(b':').map(|()| name);
        }
        Err(self.invalid("expected a field's name in double quotes"))
    }

    fn value(&mut self) -> Result<Cell<'a>, Problem> {
        self.peek();
        let end = self.text.ceil_char_boundary(self.place.offset + self.bytes_max).max(self.at);
        let rest = &self.text[self.at..end];
        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        let error = values.next().map(Result::err);
        let reaches_end = values.byte_offset() == rest.len() || matches!(&error, Some(Some(error)) if error.is_eof());
        if reaches_end && end < self.text.len() {
            return Err(self.place.too_long(self.bytes_max));
        }
        if let Some(error) = error.ok_or_else(|| self.invalid("the file ends before a value"))? {
            let word = NOT_FINITE.into_iter().find(|word| rest.starts_with(word));
            let word = word.ok_or_else(|| {
                self.invalid(&format!("{error} of the value `{}`", excerpt(rest.lines().next().unwrap_or_default())))
            })?;
            self.at += word.len();
            return Ok(Cell::NotFinite(word));
        }
        let raw = &rest[..values.byte_offset()];
        self.at += raw.len();
        match raw.strip_prefix('"').and_then(|raw| raw.strip_suffix('"')) {
            None => Ok(Cell::Json(raw)),
            Some(text) if !text.contains('\\') => Ok(Cell::String(text.into())),
            Some(_) => serde_json::from_str(raw)
                .map(Cell::String)
                .map_err(|error| self.invalid(&format!("{error} of a string"))),
        }
    }

    /// Takes the bracket that closes an array or an object, or else the comma after `count` items.
    fn has_next(&mut self, count: usize, bracket: u8) -> Result<bool, Problem> {
        if self.take(bracket) {
            return Ok(false);
        }
        if count > 0 && !self.take(b',') {
            return Err(self.invalid(&format!("expected `,` or `{}`", char::from(bracket))));
        }
        Ok(true)
    }

    fn begin(&mut self, item: Option<usize>) -> Place {
        self.peek();
        self.place = Place { offset: self.at, item };
        self.place
    }

    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.text.as_bytes().get(self.at) {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.at += 1,
                next => return next.copied(),
            }
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, byte: u8) -> Result<(), Problem> {
        if self.take(byte) { Ok(()) } else { Err(self.invalid(&format!("expected `{}`", char::from(byte)))) }
    }

    fn invalid(&self, why: &str) -> Problem {
        let within = self.place.item.map(|item| format!(" in item {item}")).unwrap_or_default();
        Place::at(self.place.offset).problem(format!("invalid JSON{within}: {why}"))
    }
}
