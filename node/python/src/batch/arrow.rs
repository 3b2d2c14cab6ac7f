//! Takes columns from [Arrow's C interface](https://arrow.apache.org/docs/format/CDataInterface/PyCapsuleInterface.html).

use std::ffi::{CStr, c_char};
use std::ptr::NonNull;

use pyo3::prelude::*;
use pyo3::types::PyCapsule;
use ringhold_actor::schema::Scalar;
use ringhold_client::client::{ArrowArray, ArrowSchema};

use super::array::{Address, Array, Column, Item, Offsets, Values};
use super::times::TimeUnit;
use crate::errors;
use crate::table::stream::{ArrowArrayStream, Getter};

/// Returns the column of an Arrow array or stream; `None` if the value is neither, or has a type that is not read in place.
pub fn column(value: &Bound<'_, PyAny>) -> PyResult<Option<Column>> {
    let mut column = Column::empty();
    // A chunked array may have both methods, and can then only be read as a stream.
    let Some(export) = value.getattr_opt("__arrow_c_stream__")? else {
        let Some(export) = value.getattr_opt("__arrow_c_array__")? else { return Ok(None) };
        let (schema, array): (Bound<PyCapsule>, Bound<PyCapsule>) = export.call0()?.extract()?;
        // SAFETY: capsules of these names hold these structs, and the array matches the schema.
        return unsafe {
            let schema = schema.pointer_checked(Some(c"arrow_schema"))?.cast().as_ref();
            let part = array.pointer_checked(Some(c"arrow_array"))?.cast::<ArrowArray>().as_ref();
            let Some(values) = import(schema, part) else { return Ok(None) };
            column.append(values, part.fields().length as usize, array.into_any().unbind());
            Ok(Some(column))
        };
    };
    let capsule: Bound<PyCapsule> = export.call0()?.cast_into()?;
    let stream = capsule.pointer_checked(Some(c"arrow_array_stream"))?.cast::<ArrowArrayStream>();
    // SAFETY: a capsule of this name holds a stream, whose arrays are of its schema and outlive it.
    unsafe {
        let schema = next(value.py(), stream, stream.as_ref().get_schema)?;
        loop {
            let part = next(value.py(), stream, stream.as_ref().get_next)?;
            if part.fields().release.is_none() {
                return Ok(Some(column));
            }
            let (Some(values), rows) = (import(&schema, &part), part.fields().length as usize) else { return Ok(None) };
            let owner = PyCapsule::new_with_value(value.py(), part, c"ringhold.array")?;
            column.append(values, rows, owner.into_any().unbind());
        }
    }
}

/// Takes the schema or the next array from a stream.
///
/// # Safety
/// The stream is alive, and `get` is one of its functions.
unsafe fn next<T>(py: Python<'_>, stream: NonNull<ArrowArrayStream>, get: Getter<T>) -> PyResult<T> {
    let get = get.ok_or_else(|| errors::error(py, "cannot read a column: its Arrow stream was released".into()))?;
    // SAFETY: the caller's. Zeros are a released struct.
    unsafe {
        let mut taken = std::mem::zeroed();
        if get(stream.as_ptr(), &mut taken) == 0 {
            return Ok(taken);
        }
        let why = stream.as_ref().get_last_error.map_or(std::ptr::null(), |last_error| last_error(stream.as_ptr()));
        let why = if why.is_null() { c"no reason was given" } else { CStr::from_ptr(why) };
        Err(errors::error(py, format!("cannot read a column from its Arrow stream: {}", why.to_string_lossy())))
    }
}

/// Describes an array; `None` if its type is not read in place.
///
/// # Safety
/// The array matches the schema, and both conform to the interface.
unsafe fn import(schema: &ArrowSchema, array: &ArrowArray) -> Option<Array> {
    let (schema, array) = (schema.fields(), array.fields());
    // SAFETY: the caller's: each format has the buffers and children that are read here.
    unsafe {
        let format = CStr::from_ptr(schema.format).to_str().ok()?;
        let buffer = |index: i64| Address((*array.buffers.add(index as usize)).cast());
        let items = |of: Scalar| Values::Items { at: buffer(1), stride: of.size() as isize, item: Item::Scalar(of) };
        let sized = |stride: isize, item: Item| Values::Items { at: buffer(1), stride, item };
        let child = || import(&**schema.children, &**array.children).map(Box::new);
        let offsets = |end| Offsets { at: buffer(1), is_wide: matches!(format, "U" | "Z" | "+L"), end };
        match extension_name(schema.metadata) {
            None | Some(b"arrow.json" | b"arrow.fixed_shape_tensor") => {}
            // These convert to Python's `UUID` and `bool`. The others convert to their raw storage.
            Some(b"arrow.uuid" | b"arrow.bool8") => return None,
            Some(_) => return Some(Array::of(Values::Opaque)),
        }
        let mut values = match format {
            _ if array.length == 0 => return Some(Array::of(Values::Nulls)),
            "n" => return Some(Array::of(Values::Nulls)),
            "b" => Values::Bits(buffer(1)),
            "C" => items(Scalar::U8),
            "S" => items(Scalar::U16),
            "I" => items(Scalar::U32),
            "L" => items(Scalar::U64),
            "c" => items(Scalar::I8),
            "s" => items(Scalar::I16),
            "i" => items(Scalar::I32),
            "l" => items(Scalar::I64),
            "f" => items(Scalar::F32),
            "g" => items(Scalar::F64),
            "u" | "U" | "z" | "Z" => {
                let end = offsets(0).get((array.offset + array.length) as isize);
                Values::Strings { offsets: offsets(end), bytes: buffer(2) }
            }
            "vu" | "vz" => {
                let last = array.n_buffers - 1;
                let size = |index: i64| buffer(last).read::<i64>((index as isize - 2) * 8) as isize;
                Values::Views { views: buffer(1), buffers: (2..last).map(|at| (buffer(at), size(at))).collect() }
            }
            "+l" | "+L" => {
                Values::Lists { offsets: offsets((**array.children).fields().length as isize), items: child()? }
            }
            "tin" => sized(16, Item::Interval),
            _ if let Some(unit) = TimeUnit::of_arrow(format) => sized(unit.size(), Item::Time(unit)),
            _ if let Some(parameters) = format.strip_prefix("d:") => {
                let (bytes, scale) = decimal(parameters)?;
                sized(bytes.into(), Item::Decimal { bytes, scale })
            }
            _ if let Some(width) = format.strip_prefix("w:") => {
                let width: isize = width.parse().ok()?;
                sized(width, Item::Bytes(width))
            }
            _ => {
                let len: usize = format.strip_prefix("+w:")?.parse().ok()?;
                Values::FixedLists { stride: len as isize, len, step: 1, items: child()? }
            }
        };
        if let (Some(schema), Some(words)) = (schema.dictionary.as_ref(), array.dictionary.as_ref()) {
            let (indices, len) = (Box::new(Array::of(values)), words.fields().length as isize);
            values = Values::Dictionary { indices, len, words: Box::new(import(schema, words)?) };
        }
        let validity = Some(buffer(0)).filter(|bits| array.null_count != 0 && !bits.0.is_null());
        Some(Array { offset: array.offset as isize, validity, values })
    }
}

/// Parses `PRECISION,SCALE[,BITS]` into the bytes and the scale. Returns `None` for a decimal that is not read in place.
fn decimal(parameters: &str) -> Option<(u8, u8)> {
    let mut parts = parameters.split(',').skip(1);
    let scale: u8 = parts.next()?.parse().ok()?;
    let bytes = match parts.next() {
        Some("32") => 4,
        Some("64") => 8,
        Some("128") | None => 16,
        Some(_) => return None,
    };
    (scale <= 38).then_some((bytes, scale))
}

/// Finds the name of an extension type. Metadata is a count of pairs, and then each key and value after its length.
///
/// # Safety
/// `metadata` is null, or belongs to a schema that lives for `'a`.
unsafe fn extension_name<'a>(metadata: *const c_char) -> Option<&'a [u8]> {
    if metadata.is_null() {
        return None;
    }
    // SAFETY: the caller's: every length that is read is followed by that many bytes.
    unsafe {
        let (pairs, mut at) = (metadata.cast::<u32>().read_unaligned(), metadata.cast::<u8>().add(4));
        let mut next = || -> &'a [u8] {
            let len = at.cast::<u32>().read_unaligned() as usize;
            let bytes = std::slice::from_raw_parts(at.add(4), len);
            at = at.add(4 + len);
            bytes
        };
        (0..pairs).map(|_| (next(), next())).find(|(key, _)| *key == b"ARROW:extension:name").map(|(_, name)| name)
    }
}
