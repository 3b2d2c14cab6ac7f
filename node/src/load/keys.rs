//! Reads the column of keys. A column of numbers holds numbers, however they are formatted.

use ringhold_actor::id::{Form, FullKey, Key, KeyType, UntypedKey};
use ringhold_actor::json;
use ringhold_actor::suggest::excerpt;

use super::input::{Cell, Input, Place, Problem};
use super::number::{self, Mark, Number};
use super::options::KeyFormat;
use super::survey::Tally;
use super::value::{Style, null_word};

/// An untyped key with one of these prefixes has only one reading.
const PREFIXES: [&str; 5] = ["number:", "name:", "hash:", "group:", "whichever:"];
/// The warning for options that read a whole column in another way.
const OTHER_ACTORS: &str = "but also sends the other rows to other actors";
/// From here on, a float cannot store every integer.
const EXACT_FLOAT_LIMIT: i128 = 1 << 53;

/// The kinds of cells in a column of keys.
#[derive(Default)]
pub struct KeyCells {
    /// Whole numbers in any format.
    numbers: Tally,
    /// The numbers with more than digits, such as `12.0`, `1e+05` and `1,234`.
    formatted: Tally,
    /// The first number that is also the key of a name, as 65 is that of `A`.
    ambiguous: Tally,
    /// Digits with a leading zero.
    padded: Tally,
    /// Cells that occur in columns of numbers, but can only be names: `1.5`, `-3`, `1E3`, `NA`.
    strays: Tally,
    names: Tally,
    /// Some cell is a JSON string, which its writer has meant as text.
    has_strings: bool,
}

impl KeyCells {
    pub fn observe(&mut self, place: Place, cell: &Cell<'_>, style: &Style) {
        self.has_strings |= matches!(cell, Cell::String(_));
        let Some(text) = style.text(cell) else { return self.numbers.add(place, cell.as_str()) };
        if text.is_empty() || has_prefix(text) {
            return;
        }
        if number::is_digits(text) {
            if text.len() > 1 && text.starts_with('0') {
                return self.padded.add(place, text);
            }
            if !self.ambiguous.any() && text.parse::<u64>().is_ok() && Key::parse(text).is_err() {
                self.ambiguous.add(place, text);
            }
            return self.numbers.add(place, text);
        }
        let is_number = |mark| Number::parse(text, Some(mark)).is_ok();
        if is_formatted(text) {
            self.numbers.add(place, text);
            self.formatted.add(place, text);
        } else if [Mark::Point, Mark::Comma].into_iter().any(is_number) || null_word(text, None).is_some() {
            self.strays.add(place, text);
        } else {
            self.names.add(place, text);
        }
    }

    /// Returns the format of all keys, or `None` if each is read as on the command line.
    pub fn decide(&self, key_type: KeyType, input: &Input) -> Result<Option<KeyFormat>, Problem> {
        let KeyCells { numbers, formatted, ambiguous, padded, strays, names, has_strings } = self;
        // An option that changes the actors of the other rows is never advised without saying so.
        let formatted_or = |option: &str| {
            let why = format!("may be a formatted number: add --key-format {option} to keep it as text");
            Err(formatted.problem(format!("{why}, or --key-format number to address the actor with that number")))
        };
        let contradiction = |number: &Tally, other: &Tally| {
            let remedy =
                "add --key-format mixed to read digits as numbers and other cells as names, or correct the cell";
            Err(other.problem(format!("is not a numeric key like {}: {remedy}", number.cited(input))))
        };
        match key_type {
            KeyType::Text(_) if formatted.any() && !(names.any() || strays.any() || padded.any() || *has_strings) => {
                // A rounded id gets a better error from its cell.
                if is_rounded(&formatted.text) { Ok(None) } else { formatted_or("text") }
            }
            KeyType::Text(_) | KeyType::Uuid => Ok(None),
            KeyType::U64 if padded.any() => {
                Err(padded.problem("begins with a zero: add --key-format number to drop it".into()))
            }
            KeyType::U64 => Ok(Some(KeyFormat::Number)),
            KeyType::Untyped if padded.any() => Err(padded.problem(format!(
                "begins with a zero: write it with the prefix name:, or add --key-format number to drop the zero. \
                 --key-format text keeps it, {OTHER_ACTORS}"
            ))),
            KeyType::Untyped if !numbers.any() => Ok(None),
            KeyType::Untyped if names.any() && formatted.any() => contradiction(formatted, names),
            KeyType::Untyped if names.any() && ambiguous.any() => contradiction(ambiguous, names),
            KeyType::Untyped if names.any() => Ok(None),
            KeyType::Untyped if strays.any() => contradiction(numbers, strays),
            KeyType::Untyped if formatted.any() && *has_strings => formatted_or("mixed"),
            KeyType::Untyped => Ok(Some(KeyFormat::Number)),
        }
    }
}

/// Converts a cell of the column with this name to a key.
pub fn read(cell: &Cell<'_>, column: &str, key_type: KeyType, style: &Style) -> Result<FullKey, String> {
    let text = style.text(cell).unwrap_or(cell.as_str());
    if text.is_empty() || matches!(cell, Cell::Json("null")) {
        return Err("the key is empty".into());
    }
    if style.is_null(cell, true) || matches!(cell, Cell::NotFinite(_)) {
        return Err(format!(
            "the key `{}` means null: delete the row, or name another marker with --null",
            excerpt(text)
        ));
    }
    let is_untyped = key_type == KeyType::Untyped;
    // The digits in `_key` are never a name.
    let format = if column == "_key" { Some(KeyFormat::Number) } else { style.keys };
    let text = match cell {
        Cell::Json(raw) if raw.starts_with('{') => {
            return Err(
                "expected a key, found an object: write an object for each row, in pandas with orient=\"records\""
                    .into(),
            );
        }
        Cell::Json(raw) => {
            let value = json::parse(raw).map_err(|error| error.to_string())?;
            if matches!(format, None | Some(KeyFormat::Mixed)) {
                return key_type
                    .of_json(&value)
                    .map_err(|why| if value.is_u64() { why + ", or add --key-format number" } else { why });
            }
            &KeyType::U64.of_json(&value)?.key.0.to_string()
        }
        _ => text,
    };
    match format {
        Some(KeyFormat::Number) if is_untyped && has_prefix(text) => key_type.parse(text),
        Some(KeyFormat::Number) if key_type.is_stored() => key_type.parse(&whole_number(text, style)?.to_string()),
        Some(KeyFormat::Number) => key_type.number(whole_number(text, style)?),
        Some(KeyFormat::Text) if is_untyped => key_type
            .parse(&format!("name:{text}"))
            .map_err(|why| format!("{why}. --key-format hash takes any length, {OTHER_ACTORS}")),
        Some(KeyFormat::Hash) => key_type.parse(&format!("hash:{text}")),
        Some(KeyFormat::Text) => key_type.parse(text),
        Some(KeyFormat::Mixed) if number::is_digits(text) && (text == "0" || !text.starts_with('0')) => {
            key_type.number(whole_number(text, style)?)
        }
        Some(KeyFormat::Mixed) if matches!(cell, Cell::Csv { .. }) && is_formatted(text) && !is_rounded(text) => {
            Err(format!("`{0}` may be a formatted number: write only its digits, or `name:{0}`", excerpt(text)))
        }
        None | Some(KeyFormat::Mixed) if matches!(cell, Cell::Csv { .. }) && column != "_name" && is_rounded(text) => {
            Err(style.not_a_number(text, number::Error::Rounded))
        }
        None | Some(KeyFormat::Mixed) => key_type.parse(text).map_err(|why| {
            if is_untyped { format!("{why}. --key-format hash takes any text, {OTHER_ACTORS}") } else { why }
        }),
    }
}

/// The cells in which a listing describes a key. `form` is there only if the listed keys were untyped.
#[derive(Clone, Copy)]
pub struct Listed<'a> {
    pub name: Option<&'a Cell<'a>>,
    pub form: Option<&'a Cell<'a>>,
}

impl Listed<'_> {
    /// Reads the key in `cell`, of the column `_key` or `_name`.
    pub fn read(self, cell: &Cell<'_>, column: &str, key_type: KeyType, style: &Style) -> Result<FullKey, String> {
        let is_name = self.is_name(style)?;
        if key_type.is_stored() && self.form.is_some() {
            let text = style.text(cell).unwrap_or(cell.as_str());
            if let Some(plain) = ["name:", "number:"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
                return key_type.parse(plain);
            }
        }
        let key = read(cell, column, key_type, style)?;
        match key_type {
            KeyType::Untyped => {
                let named = match self.name {
                    _ if column == "_name" => Some(key.untyped()),
                    Some(Cell::Json("null")) if is_name.is_none() => Some(UntypedKey::number(key.key.0)),
                    Some(name) if !is_empty(name, style) => Some(read_name(name, key.key, style)?),
                    _ => None,
                };
                form_of(key.key, named, is_name).map(|form| key.with_form(form))
            }
            KeyType::U64 if is_name == Some(true) => {
                Err("`_form` says that the key is a name, and this type's keys are `u64`s: add \
                     --ignore _form to use the number"
                    .into())
            }
            _ => Ok(key),
        }
    }

    /// Returns whether `_form` says `name` or `number`, unless it is empty.
    fn is_name(self, style: &Style) -> Result<Option<bool>, String> {
        match self.form.filter(|form| !is_empty(form, style)).map(|form| form.as_str().trim()) {
            None => Ok(None),
            Some("name") => Ok(Some(true)),
            Some("number") => Ok(Some(false)),
            Some(other) => Err(format!("`_form` must be `name`, `number` or empty, not `{}`", excerpt(other))),
        }
    }
}

/// Combines `_name` and `_form`. Without the latter, the name may be a guess, which would exclude the actor's real key if it is wrong.
fn form_of(key: Key, named: Option<UntypedKey>, is_name: Option<bool>) -> Result<Form, String> {
    let number = UntypedKey::number(key.0);
    let stated = match is_name {
        None => return Ok(named.filter(|named| named.contradicts_guess()).map_or(Form::Unknown, |named| named.form)),
        Some(false) => number.form,
        Some(true) if number.form == Form::Number => Form::Name,
        Some(true) => return Err(format!("`_form` says that the key is a name, but {number} is none")),
    };
    match named.filter(|named| named.form.conflicts_with(stated)) {
        Some(named) => Err(format!("`_form` contradicts the key `{named}` in `_name`")),
        None => Ok(stated),
    }
}

fn is_empty(cell: &Cell<'_>, style: &Style) -> bool {
    cell.as_str().trim().is_empty()
        || matches!(cell, Cell::Json("null") | Cell::NotFinite(_))
        || style.is_null(cell, true)
}

/// Reads a cell of `_name`, which must be this key. In CSV it may be a number, in any format.
fn read_name(name: &Cell<'_>, key: Key, style: &Style) -> Result<UntypedKey, String> {
    let text = style.text(name).unwrap_or(name.as_str());
    let number = || whole_number(text, style).ok().filter(|number| *number == key.0).map(UntypedKey::number);
    Key::parse(text).ok().filter(|named| named.key == key).or_else(number).ok_or_else(|| {
        format!(
            "`_name` is `{}`, which is another key: correct one of them, or add --key _name or --ignore _name",
            excerpt(text)
        )
    })
}

fn whole_number(text: &str, style: &Style) -> Result<u64, String> {
    let value = style.whole_number(text.trim())?;
    if value >= EXACT_FLOAT_LIMIT && Number::parse(text.trim(), style.mark).is_ok_and(|number| number.is_float()) {
        return Err(format!("`{}` may have lost digits as a float: export the column as integers", excerpt(text)));
    }
    u64::try_from(value).map_err(|_| format!("`{}` is not a key from 0 to {}", excerpt(text), u64::MAX))
}

/// Whether a cell that has more than digits is a whole number, such as `12.0`, `1e+05` or `1,234`.
fn is_formatted(text: &str) -> bool {
    let integer = |mark| Number::parse(text, Some(mark)).map(|number| number.integer());
    let is_whole = |mark| matches!(integer(mark), Ok(Ok(0..) | Err(number::Error::Rounded)));
    // Codes look like `1E3` and `12_345`, and telephone numbers like `+4915`. Programs write no number so.
    let is_code = text.starts_with('+') || text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    !is_code && [Mark::Point, Mark::Comma].into_iter().any(is_whole)
}

fn is_rounded(text: &str) -> bool {
    Number::parse(text, None).and_then(|number| number.integer()) == Err(number::Error::Rounded)
}

fn has_prefix(text: &str) -> bool {
    text.contains(':') && PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}
