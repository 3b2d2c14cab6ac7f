//! Checks Python values against their type, and writes them to bytes that were zero.

use std::collections::HashSet;

use pyo3::exceptions::{PyOverflowError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyFrozenSet, PyInt, PyList, PyMapping, PySet, PyString, PyTuple};
use ringhold_actor::id::{ActorId, KeyType};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::STATE_BYTES_MAX;
use ringhold_actor::schema::growing::TooLarge;
use ringhold_actor::schema::translated::may_succeed;
use ringhold_actor::schema::{Collection, Enum, Field, Out, Scalar, Shape, Type, Variant};
use ringhold_actor::suggest;
use ringhold_actor::uuid::Uuid;

use super::{classes, keys, scalars};
use crate::errors;

/// The most characters of a wrong value that an error shows.
const SHOWN_MAX: usize = 60;

/// Why a value could not be written.
pub enum Mismatch {
    /// The value is not of its type. The path grows on the way out, so that right values pay nothing for it.
    Wrong(Box<json::Error>),
    /// Python code raised an exception, which is passed on unchanged. Signal handlers run within any Python code.
    Raised(PyErr),
}

type Written = Result<(), Mismatch>;

impl From<PyErr> for Mismatch {
    fn from(error: PyErr) -> Mismatch {
        Mismatch::Raised(error)
    }
}

impl From<TooLarge> for Mismatch {
    fn from(why: TooLarge) -> Mismatch {
        Mismatch::new("a smaller value", format!("that {why}"))
    }
}

impl Mismatch {
    fn new(expected: impl Into<String>, found: String) -> Mismatch {
        Mismatch::Wrong(Box::new(json::Error { path: String::new(), expected: expected.into(), found, hint: None }))
    }

    pub fn of(expected: impl Into<String>, found: &Bound<'_, PyAny>) -> Mismatch {
        shown(found).map_or_else(Mismatch::Raised, |found| Mismatch::new(expected, found))
    }

    /// Returns `wrong()` if `error` reports a failed conversion of the value, and otherwise passes the exception on.
    pub fn unless_raised(error: PyErr, value: &Bound<'_, PyAny>, wrong: impl FnOnce() -> Mismatch) -> Mismatch {
        if is_conversion_error(value.py(), &error) { wrong() } else { Mismatch::Raised(error) }
    }

    pub fn hint(mut self, hint: String) -> Mismatch {
        if let Mismatch::Wrong(error) = &mut self {
            error.hint = Some(hint);
        }
        self
    }

    /// Puts a name or an `[index]` before the path.
    fn within(mut self, step: &str) -> Mismatch {
        if let Mismatch::Wrong(error) = &mut self {
            let path = &error.path;
            let dot = if step.is_empty() || path.is_empty() || path.starts_with('[') { "" } else { "." };
            error.path = format!("{step}{dot}{path}");
        }
        self
    }

    pub fn raise(self, py: Python<'_>, path: &str) -> PyErr {
        match self.within(path) {
            Mismatch::Wrong(error) => errors::message_error(py, error.to_string(), &error.path, None, &error.expected),
            Mismatch::Raised(error) => error,
        }
    }
}

fn is_conversion_error(py: Python<'_>, error: &PyErr) -> bool {
    error.is_instance_of::<PyTypeError>(py)
        || error.is_instance_of::<PyValueError>(py)
        || error.is_instance_of::<PyOverflowError>(py)
}

/// Turns a failed conversion into `None`, and passes other exceptions on.
fn converted<T>(py: Python<'_>, result: PyResult<T>) -> PyResult<Option<T>> {
    match result {
        Err(error) if is_conversion_error(py, &error) => Ok(None),
        result => result.map(Some),
    }
}

pub struct Writer<'a> {
    pub names: &'a TypeNames,
}

impl Writer<'_> {
    pub fn value(&self, ty: &Type, value: &Bound<'_, PyAny>, out: &mut Out<'_>) -> Written {
        match ty.shape() {
            Shape::Scalar(Scalar::Bool) => {
                let flag = converted(value.py(), value.extract::<bool>())?;
                put(flag.ok_or_else(|| Mismatch::of("True or False", value))?, out)
            }
            Shape::Scalar(Scalar::F32) => match float(ty, value)? {
                wide if wide.is_finite() && (wide as f32).is_infinite() => {
                    Err(Mismatch::of(format!("a number from {:e} to {:e} (f32)", f32::MIN, f32::MAX), value))
                }
                wide => put(wide as f32, out),
            },
            Shape::Scalar(Scalar::F64) => put(float(ty, value)?, out),
            Shape::Scalar(scalar) => integer(scalar, value, out),
            Shape::Time(kind) => match scalars::count(kind, value)? {
                Ok(count) => put(count, out),
                Err(hint) => Err(Mismatch::of(format!("a {}", kind.name()), value).hint(hint)),
            },
            Shape::Decimal => {
                put(scalars::exact_decimal(value)?.map_err(|hint| Mismatch::of("a Decimal", value).hint(hint))?, out)
            }
            Shape::ActorId => put(self.actor_id(value)?, out),
            Shape::Array(item, length) => {
                let items = items(value, length, length)?;
                (0..length).try_for_each(|index| self.item(item, index, &items, &mut out.at(index * item.size())))
            }
            Shape::Text(_) if ty.is_uuid() => {
                let parse =
                    |text: String| if text.is_empty() { Some(Uuid::default()) } else { Uuid::parse(&text).ok() };
                put(keys::text(value)?.and_then(parse).ok_or_else(|| Mismatch::of("a UUID", value))?, out)
            }
            Shape::Text(capacity) => text(capacity, value, out),
            Shape::String => Ok(out.put_string(as_str(value).ok_or_else(|| Mismatch::of("a str", value))?.as_bytes())?),
            Shape::Ring(layout) => self.ring(&layout, value, out),
            Shape::Map(layout) => self.map(&layout, value, out),
            Shape::Set(layout) => self.set(&layout, value, out),
            Shape::Tuple(fields) => {
                let items = items(value, fields.len(), fields.len())?;
                fields.iter().enumerate().try_for_each(|(index, field)| {
                    self.item(&field.ty, index, &items, &mut out.at(field.offset as usize))
                })
            }
            Shape::Struct(s) => match (value.cast::<PyDict>(), &s.name) {
                (Ok(given), _) => self.fields(&s.fields, given, out),
                _ if let Some((_, given)) = classes::parts(value)? => self.fields(&s.fields, &given, out),
                (_, name) => Err(Mismatch::of(format!("a {name}, or a dict with {}", signature(&s.fields)), value)),
            },
            Shape::Option(some) => self.option(some, value, out),
            Shape::Enum(e) => self.enumeration(e, value, out),
        }
    }

    fn item(&self, ty: &Type, index: usize, items: &[Bound<'_, PyAny>], out: &mut Out<'_>) -> Written {
        self.value(ty, &items[index], out).map_err(|mismatch| mismatch.within(&format!("[{index}]")))
    }

    fn actor_id(&self, value: &Bound<'_, PyAny>) -> Result<ActorId, Mismatch> {
        if value.is_none() {
            return Ok(ActorId::default());
        }
        let wrong = || Mismatch::of("an actor, such as actors[key], or a ringhold.ActorId", value);
        let method = value.getattr_opt(pyo3::intern!(value.py(), "__ringhold_id__"))?.ok_or_else(wrong)?;
        let id = converted(value.py(), method.call0())?.ok_or_else(wrong)?;
        let (name, key): (String, Bound<'_, PyAny>) = id.extract()?;
        let type_id =
            self.names.parse(&name).map_err(|hint| Mismatch::new("an actor type", format!("`{name}`")).hint(hint))?;
        let of = match self.names.key_type(type_id) {
            // Without the text, a collision could not be detected.
            of if of.is_stored() && keys::is_text(&key) => {
                return Err(
                    wrong().hint(format!("an actor id holds only the hash of a `{of}` key: send the key in a field"))
                );
            }
            of if of.is_stored() => KeyType::U64,
            of => of,
        };
        Ok(ActorId::new(type_id, keys::typed(of, &key)?.key))
    }

    fn ring(&self, layout: &Collection<'_>, value: &Bound<'_, PyAny>, out: &mut Out<'_>) -> Written {
        let items = items(value, 0, layout.capacity)?;
        layout.begin(out, items.len())?;
        (0..items.len())
            .try_for_each(|slot| self.item(layout.columns[0].1, slot, &items, &mut out.slot(layout, 0, slot)))
    }

    fn set(&self, layout: &Collection<'_>, value: &Bound<'_, PyAny>, out: &mut Out<'_>) -> Written {
        let is_unordered = value.is_instance_of::<PySet>() || value.is_instance_of::<PyFrozenSet>();
        let listed = if is_unordered { &value.py().get_type::<PyList>().call1((value,))? } else { value };
        let (ty, items) = (layout.columns[0].1, items(listed, 0, layout.capacity)?);
        let encode = |index| {
            let mut bytes = vec![0; ty.size()];
            self.item(ty, index, &items, &mut Out::new(&mut bytes)).map(|()| bytes)
        };
        let mut encoded = (0..items.len()).map(encode).collect::<Result<Vec<_>, _>>()?;
        if encoded.iter().collect::<HashSet<_>>().len() < encoded.len() {
            return Err(Mismatch::of("each item of a set once", value));
        }
        if is_unordered {
            // The order of Python's sets differs between processes.
            encoded.sort_unstable();
        }
        layout.begin(out, encoded.len())?;
        encoded.iter().enumerate().for_each(|(slot, item)| out.slot(layout, 0, slot).put_copy(ty, item));
        Ok(out.check()?)
    }

    fn map(&self, layout: &Collection<'_>, value: &Bound<'_, PyAny>, out: &mut Out<'_>) -> Written {
        let expected =
            || if layout.grows() { "a dict".into() } else { format!("a dict of up to {} entries", layout.capacity) };
        let has_flags = *layout.columns[1].1 == Type::Bool;
        let entries = entries(value, has_flags).ok_or_else(|| Mismatch::of(expected(), value))?;
        if entries.len() > layout.capacity {
            return Err(Mismatch::new(expected(), format!("one of {}", entries.len())));
        }
        layout.begin(out, entries.len())?;
        let (key_type, mut seen) = (layout.columns[0].1, HashSet::new());
        for (slot, (key, value)) in entries.iter().enumerate() {
            let here = |mismatch: Mismatch| {
                shown(key).map_or_else(Mismatch::Raised, |key| mismatch.within(&format!("[{key}]")))
            };
            let mut key_bytes = vec![0; key_type.size()];
            self.value(key_type, key, &mut Out::new(&mut key_bytes)).map_err(here)?;
            out.slot(layout, 0, slot).put_copy(key_type, &key_bytes);
            out.check()?;
            if !seen.insert(key_bytes) {
                return Err(here(Mismatch::new("each key once", "this one again".into())));
            }
            self.value(layout.columns[1].1, value, &mut out.slot(layout, 1, slot)).map_err(here)?;
        }
        Ok(())
    }

    fn fields(&self, fields: &[Field], given: &Bound<'_, PyDict>, out: &mut Out<'_>) -> Written {
        let is_given = |field: &&Field| find(fields, field, given).is_some();
        if given.len() != fields.len() && given.len() != fields.iter().filter(is_given).count() {
            return Err(wrong_fields(fields, given));
        }
        for field in fields {
            let out = &mut out.at(field.offset as usize);
            match find(fields, field, given) {
                Some(value) => self.value(&field.ty, &value, out).map_err(|wrong| wrong.within(&field.name))?,
                None if field.may_be_omitted() && given.len() < fields.len() => field.write_initial(out),
                None => return Err(wrong_fields(fields, given)),
            }
        }
        Ok(())
    }

    fn option(&self, some: &Field, value: &Bound<'_, PyAny>, out: &mut Out<'_>) -> Written {
        if value.is_none() {
            return Ok(());
        }
        put(1u32, out)?;
        match classes::parts(value)? {
            Some((name, given)) if name == "Some" && given.contains(&some.name).unwrap_or(false) => {
                self.fields(std::slice::from_ref(some), &given, out).map_err(|wrong| wrong.within(&name))
            }
            _ => match self.value(&some.ty, value, &mut out.at(some.offset as usize)) {
                // Rows of a data frame mark missing values with `pandas.NA`, `NaT` or NaN.
                Err(Mismatch::Wrong(_)) if scalars::is_missing(value)? => put(0u32, out),
                written => written,
            },
        }
    }

    fn enumeration(&self, e: &Enum, value: &Bound<'_, PyAny>, out: &mut Out<'_>) -> Written {
        let none = || PyDict::new(value.py());
        if let Ok(name) = value.cast::<PyString>() {
            return self.variant(e, &name.to_string_lossy(), &none(), out);
        }
        if let Some((name, given)) = classes::parts(value)? {
            return self.variant(e, &name, &given, out);
        }
        // As in JSON: `{"Deposit": {"cents": 5}}`, `{"Ok": 5}`.
        let only = value.cast::<PyDict>().ok().filter(|dict| dict.len() == 1).and_then(|dict| dict.iter().next());
        let Some((name, inner)) = only else { return Err(Mismatch::of(one_of(e), value)) };
        let name = name.to_string();
        match e.variants.iter().enumerate().find_map(|(tag, v)| Some((tag, v.held().filter(|_| v.name == name)?))) {
            Some((tag, held)) => {
                put(tag as u32, out)?;
                self.value(&held.ty, &inner, &mut out.at(held.offset as usize)).map_err(|wrong| wrong.within(&name))
            }
            None => {
                let given = inner.cast().map_err(|_| Mismatch::of("a dict of its fields", &inner).within(&name))?;
                self.variant(e, &name, given, out)
            }
        }
    }

    pub fn variant(&self, e: &Enum, name: &str, given: &Bound<'_, PyDict>, out: &mut Out<'_>) -> Written {
        let is_early_member =
            |variant: &Variant| given.contains("value").unwrap_or(false) && may_succeed(&variant.name, name);
        let named = e.variants.iter().position(|variant| variant.name == name);
        let Some(tag) = named.or_else(|| e.variants.iter().position(is_early_member)) else {
            let wrong = Mismatch::new(one_of(e), format!("`{}`", suggest::excerpt(name)));
            return Err(match suggest::nearest(name, e.variants.iter().map(|variant| variant.name.as_str())) {
                Some(near) => wrong.hint(format!("did you mean `{near}`?")),
                None => wrong,
            });
        };
        put(tag as u32, out)?;
        self.fields(&e.variants[tag].fields, given, out).map_err(|wrong| wrong.within(name))
    }
}

/// Looks a field up by its name, or with an underscore after it, which is how Python writes names such as `from`.
fn find<'py>(fields: &[Field], field: &Field, given: &Bound<'py, PyDict>) -> Option<Bound<'py, PyAny>> {
    given.get_item(&field.name).ok()?.or_else(|| {
        let escaped = format!("{}_", field.name);
        given.get_item(&escaped).ok()?.filter(|_| fields.iter().all(|other| other.name != escaped))
    })
}

fn wrong_fields(fields: &[Field], given: &Bound<'_, PyDict>) -> Mismatch {
    let expected = if fields.is_empty() { "no fields".into() } else { signature(fields) };
    let absent = || fields.iter().filter(|field| find(fields, field, given).is_none());
    let missing: Vec<&str> =
        absent().filter(|field| !field.may_be_omitted()).map(|field| field.name.as_str()).collect();
    let is_known =
        |name: &str| fields.iter().any(|field| [Some(name), name.strip_suffix('_')].contains(&Some(&field.name)));
    let unknown = given.keys().iter().map(|name| name.to_string()).find(|name| !is_known(name));
    match (unknown, missing.first()) {
        (Some(name), _) => {
            let wrong = Mismatch::new(expected, format!("the unknown field `{}`", suggest::excerpt(&name)));
            match suggest::nearest(&name, absent().map(|field| field.name.as_str())) {
                Some(near) => wrong.hint(format!("did you mean `{near}`?")),
                None => wrong,
            }
        }
        (None, Some(_)) => Mismatch::new(expected, format!("no `{}`", missing.join("`, nor `"))),
        (None, None) => Mismatch::new(expected, "a field twice, with and without an underscore".into()),
    }
}

fn signature(fields: &[Field]) -> String {
    let each: Vec<String> = fields.iter().map(|field| format!("`{}` ({})", field.name, field.ty.name())).collect();
    format!("the field{} {}", if each.len() == 1 { "" } else { "s" }, each.join(", "))
}

fn one_of(e: &Enum) -> String {
    format!("a {}: one of {}", e.name, suggest::list(e.variants.iter().map(|variant| variant.name.as_str())))
}

fn items<'py>(value: &Bound<'py, PyAny>, min: usize, max: usize) -> Result<Vec<Bound<'py, PyAny>>, Mismatch> {
    let expected = || match max {
        STATE_BYTES_MAX if min < max => "a sequence".into(),
        _ => format!("a sequence of {}{max} items", if min < max { "up to " } else { "" }),
    };
    let len = if is_sequence(value)? { converted(value.py(), value.len())? } else { None };
    let len = len.ok_or_else(|| Mismatch::of(expected(), value))?;
    if !(min..=max).contains(&len) {
        return Err(Mismatch::new(expected(), format!("one of {len}")));
    }
    let items = value.try_iter().and_then(|items| items.take(len).collect::<PyResult<Vec<_>>>());
    converted(value.py(), items)?.filter(|items| items.len() == len).ok_or_else(|| Mismatch::of(expected(), value))
}

/// Returns the entries of a dict, or of a list of pairs, whose keys need no hash. A map of bools also takes the list of its true keys,
/// because the classes in programs that release 0.3.0 stored have such maps for their sets.
fn entries<'py>(value: &Bound<'py, PyAny>, has_flags: bool) -> Option<Vec<(Bound<'py, PyAny>, Bound<'py, PyAny>)>> {
    if let Ok(dict) = value.cast::<PyDict>() {
        return Some(dict.iter().collect());
    }
    let flagged = |key| has_flags.then(|| (key, PyBool::new(value.py(), true).to_owned().into_any()));
    value.cast::<PyList>().ok()?.iter().map(|item| item.extract().ok().or_else(|| flagged(item))).collect()
}

/// Returns whether it iterates over its values, in an order. Mappings and data frames iterate over their labels.
fn is_sequence(value: &Bound<'_, PyAny>) -> PyResult<bool> {
    if value.is_instance_of::<PyList>() || value.is_instance_of::<PyTuple>() {
        return Ok(true);
    }
    // The check for a mapping can run Python code, and `cast` would drop its exception.
    Ok(!(value.is_instance_of::<PyString>()
        || value.is_instance_of::<PySet>()
        || value.is_instance_of::<PyFrozenSet>()
        || value.is_instance(value.py().get_type::<PyMapping>().as_any())?
        || value.get_type().hasattr(pyo3::intern!(value.py(), "columns"))?))
}

fn as_str<'a>(value: &'a Bound<'_, PyAny>) -> Option<&'a str> {
    match (value.cast::<PyString>(), value.cast::<PyBytes>()) {
        (Ok(text), _) => text.to_str().ok(),
        (_, Ok(bytes)) => str::from_utf8(bytes.as_bytes()).ok(),
        _ => None,
    }
}

fn text(capacity: usize, value: &Bound<'_, PyAny>, out: &mut [u8]) -> Written {
    let expected = || format!("a str of up to {capacity} bytes in UTF-8");
    match as_str(value).ok_or_else(|| Mismatch::of(expected(), value))? {
        text if text.len() > capacity => Err(Mismatch::new(expected(), format!("{} bytes", text.len()))),
        text if text.contains('\0') => Err(Mismatch::new(expected(), "a zero byte in it".into())),
        text => {
            out[..text.len()].copy_from_slice(text.as_bytes());
            Ok(())
        }
    }
}

fn integer(ty: Scalar, value: &Bound<'_, PyAny>, out: &mut [u8]) -> Written {
    let range = ty.range().expect("the caller handles the other scalars");
    // Extracting 128 bits at once is slower.
    let exact =
        if ty.is_signed() { value.extract::<i64>().map(i128::from) } else { value.extract::<u64>().map(i128::from) };
    let number = match converted(value.py(), exact)? {
        _ if value.is_instance_of::<PyBool>() => None,
        None => scalars::whole_number(value)?,
        number => number,
    };
    let Some(number) = number.filter(|number| range.contains(number)) else {
        return Err(Mismatch::of(
            format!("a whole number from {} to {} ({})", range.start(), range.end(), ty.name()),
            value,
        ));
    };
    out[..ty.size()].copy_from_slice(&number.to_le_bytes()[..ty.size()]);
    Ok(())
}

fn float(ty: &Type, value: &Bound<'_, PyAny>) -> Result<f64, Mismatch> {
    let is_plain = value.is_instance_of::<PyFloat>() || value.is_instance_of::<PyInt>();
    let is_refused = value.is_instance_of::<PyBool>() || (!is_plain && scalars::is_numpy_time(value)?);
    let number = if is_refused { None } else { converted(value.py(), value.extract::<f64>())? };
    number.ok_or_else(|| Mismatch::of(format!("a number ({})", ty.name()), value))
}

fn shown(value: &Bound<'_, PyAny>) -> PyResult<String> {
    let text = match converted(value.py(), value.repr())? {
        Some(text) => text.to_string_lossy().into_owned(),
        None => format!("a value of {}", value.get_type()),
    };
    Ok(match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    })
}

/// Writes a number. A NaN gets the one pattern that devices use.
fn put<T: Plain>(value: T, out: &mut [u8]) -> Written {
    let out = &mut out[..T::SIZE];
    // SAFETY: the slice has SIZE bytes.
    unsafe { value.write(out.as_mut_ptr()) };
    Ok(())
}
