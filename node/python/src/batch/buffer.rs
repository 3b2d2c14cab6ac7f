//! Takes columns from Python's buffer protocol, which NumPy's arrays have, and from ranges.

use pyo3::buffer::{ElementType, PyUntypedBuffer};
use pyo3::prelude::*;
use pyo3::types::{PyMemoryView, PyRange};
use ringhold_actor::schema::Scalar;

use super::array::{Address, Array, Column, Item, Values};
use super::times::TimeUnit;

/// Returns the column of a buffer or a range; `None` if the value is neither, or has a type that is not read in place.
/// With a `time` unit, the buffer's `i64`s are counts of that unit.
pub fn column(value: &Bound<'_, PyAny>, time: Option<TimeUnit>) -> PyResult<Option<Column>> {
    let mut column = Column::empty();
    if value.is_instance_of::<PyRange>() {
        let number = |name| value.getattr(name).and_then(|number| number.extract::<i128>());
        let (Ok(start), Ok(_), Ok(step)) = (number("start"), number("stop"), number("step")) else { return Ok(None) };
        // SAFETY: a range describes no memory.
        unsafe { column.append(Array::of(Values::Range { start, step }), value.len()?, value.clone().unbind()) };
        return Ok(Some(column));
    }
    let Ok(view) = PyMemoryView::from(value) else { return Ok(None) };
    let Some((array, rows)) = PyUntypedBuffer::get(&view).ok().and_then(|buffer| describe(&buffer, time)) else {
        return Ok(None);
    };
    // SAFETY: the view keeps the buffer exported, and nothing else has the view to release it.
    unsafe { column.append(array, rows, view.into_any().unbind()) };
    Ok(Some(column))
}

fn describe(buffer: &PyUntypedBuffer, time: Option<TimeUnit>) -> Option<(Array, usize)> {
    let (shape, strides) = (buffer.shape(), buffer.strides());
    let rows = *shape.first().filter(|_| buffer.suboffsets().is_none())?;
    // Only rows have a stride to multiply: positions within a row are bytes.
    let stride = |dimension| if dimension == 0 { strides[0] } else { 1 };
    let last = shape.len() - 1;
    let item = match (item(buffer)?, time) {
        (item, None) => item,
        (Item::Scalar(Scalar::I64), Some(unit)) => Item::Time(unit),
        _ => return None,
    };
    let mut values = Values::Items { at: Address(buffer.buf_ptr().cast()), stride: stride(last), item };
    for dimension in (0..last).rev() {
        let (len, step, items) = (shape[dimension + 1], strides[dimension + 1], Box::new(Array::of(values)));
        values = Values::FixedLists { stride: stride(dimension), len, step, items };
    }
    Some((Array::of(values), rows))
}

/// Returns the type of a buffer's items. Its size is always that which the buffer states.
fn item(buffer: &PyUntypedBuffer) -> Option<Item> {
    let (format, size) = (buffer.format().to_bytes(), buffer.item_size());
    let is_string = format.iter().rev().skip(1).all(|byte| byte.is_ascii_digit() || b"@=<".contains(byte));
    Some(match (ElementType::from_format(buffer.format()), size) {
        _ if matches!(format.first(), Some(b'>' | b'!')) => return None,
        _ if is_string && format.ends_with(b"s") => Item::Bytes(size as isize),
        _ if is_string && format.ends_with(b"w") => Item::Chars(size as isize / 4),
        (ElementType::Bool, 1) => Item::Scalar(Scalar::Bool),
        (ElementType::UnsignedInteger { .. }, 1) => Item::Scalar(Scalar::U8),
        (ElementType::UnsignedInteger { .. }, 2) => Item::Scalar(Scalar::U16),
        (ElementType::UnsignedInteger { .. }, 4) => Item::Scalar(Scalar::U32),
        (ElementType::UnsignedInteger { .. }, 8) => Item::Scalar(Scalar::U64),
        (ElementType::SignedInteger { .. }, 1) => Item::Scalar(Scalar::I8),
        (ElementType::SignedInteger { .. }, 2) => Item::Scalar(Scalar::I16),
        (ElementType::SignedInteger { .. }, 4) => Item::Scalar(Scalar::I32),
        (ElementType::SignedInteger { .. }, 8) => Item::Scalar(Scalar::I64),
        (ElementType::Float { .. }, 4) => Item::Scalar(Scalar::F32),
        (ElementType::Float { .. }, 8) => Item::Scalar(Scalar::F64),
        _ => return None,
    })
}
