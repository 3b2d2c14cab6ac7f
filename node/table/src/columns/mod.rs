//! Rows as columns, in Arrow's memory layout: <https://arrow.apache.org/docs/format/Columnar.html>.

mod arrow;
mod buffer;
mod build;
mod decimals;

use std::ops::Range;

use ringhold_actor::decimal::Decimal;
use ringhold_actor::schema::Scalar;
use ringhold_actor::time;

pub use arrow::{ArrowArray, ArrowSchema};
pub use decimals::{Scales, TooManyDigits};

use self::buffer::Buffer;

/// The columns of a batch of rows. Their types depend on the selection alone, so all batches of a table have the same.
#[derive(Clone, Debug)]
pub struct Columns {
    /// A struct without nulls, which is how Arrow's C data interface represents a record batch.
    batch: Column,
}

/// One column, or a part of a nested one.
///
/// Methods that take a position panic unless it is below [`Column::len`].
#[derive(Clone, Debug)]
pub struct Column {
    name: String,
    data_type: DataType,
    time: Option<time::Kind>,
    len: usize,
    null_count: usize,
    /// A bit for each value, set unless it is null. It is empty while there are no nulls.
    validity: Buffer,
    /// For text and lists: where each value begins, and where the last ends, as `i32`.
    offsets: Buffer,
    /// Numbers, the bits of bools, or the bytes of text.
    data: Buffer,
    children: Vec<Column>,
}

/// The Arrow type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataType {
    /// `bool`, one bit per value.
    Bool,
    /// `u8`
    U8,
    /// `u16`
    U16,
    /// `u32`
    U32,
    /// `u64`
    U64,
    /// `i8`
    I8,
    /// `i16`
    I16,
    /// `i32`, or the days of a date: see [`Column::time`].
    I32,
    /// `i64`, or the microseconds of a time: see [`Column::time`].
    I64,
    /// `f32`
    F32,
    /// `f64`
    F64,
    /// A `Decimal`, with its own places: see [`Column::decimal`].
    Decimal,
    /// Arrow's decimal of 128 bits and 38 digits, with this many places: see [`Columns::scale_decimals`].
    ScaledDecimal(u8),
    /// UTF-8.
    Text,
    /// A list with this many items, which are in the only child.
    FixedSizeList(u32),
    /// A list of variable length, whose items are in the only child.
    List,
    /// A struct, with one child for each field.
    Struct,
}

impl From<Scalar> for DataType {
    fn from(scalar: Scalar) -> DataType {
        match scalar {
            Scalar::Bool => DataType::Bool,
            Scalar::U8 => DataType::U8,
            Scalar::U16 => DataType::U16,
            Scalar::U32 => DataType::U32,
            Scalar::U64 => DataType::U64,
            Scalar::I8 => DataType::I8,
            Scalar::I16 => DataType::I16,
            Scalar::I32 => DataType::I32,
            Scalar::I64 => DataType::I64,
            Scalar::F32 => DataType::F32,
            Scalar::F64 => DataType::F64,
        }
    }
}

/// The number types that a column can contain.
pub trait Primitive: Copy + sealed::Sealed {
    /// The type of a column of these numbers.
    const DATA_TYPE: DataType;
}

mod sealed {
    pub trait Sealed {}
}

macro_rules! primitives {
    ($($ty:ident: $data_type:ident),*) => {$(
        impl sealed::Sealed for $ty {}
        impl Primitive for $ty {
            const DATA_TYPE: DataType = DataType::$data_type;
        }
    )*};
}
primitives!(u8: U8, u16: U16, u32: U32, u64: U64, i8: I8, i16: I16, i32: I32, i64: I64, f32: F32, f64: F64);

impl Columns {
    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.batch.len
    }

    /// Returns whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Returns the column that has this name in [`Selection::names`](crate::Selection::names).
    pub fn get(&self, name: &str) -> Option<&Column> {
        self.batch.child(name)
    }

    /// Iterates over the columns, in the order of the selection.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Column> {
        self.batch.children.iter()
    }

    /// Exports the columns as a record batch of Arrow's C data interface, without copying their values. Decimals become text, unless
    /// they were [scaled](Columns::scale_decimals).
    pub fn into_arrow(mut self) -> (ArrowSchema, ArrowArray) {
        self.batch.write_decimals_as_text();
        (ArrowSchema::new(&self.batch), ArrowArray::new(self.batch))
    }
}

impl Column {
    /// Returns the column's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the type of the column's values.
    pub fn data_type(&self) -> DataType {
        self.data_type
    }

    /// Returns the kind of time, if the column contains times. Its type is then [`DataType::I64`], or [`DataType::I32`] for dates.
    pub fn time(&self) -> Option<time::Kind> {
        self.time
    }

    /// Returns the number of values, including nulls.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the column has no values.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of nulls.
    pub fn null_count(&self) -> usize {
        self.null_count
    }

    /// Returns whether the value at this position is null.
    pub fn is_null(&self, i: usize) -> bool {
        assert!(i < self.len, "value {i} of {}", self.len);
        self.null_count > 0 && !self.validity.bit(i)
    }

    /// Returns all numbers, with zero for each null. Returns `None` unless the column's type is exactly `T`. Times are read as integers.
    pub fn values<T: Primitive>(&self) -> Option<&[T]> {
        (self.data_type == T::DATA_TYPE).then(|| self.data.as_slice())
    }

    /// Returns a bool, or `None` if it is null or the column has another type.
    pub fn bool(&self, i: usize) -> Option<bool> {
        (!self.is_null(i) && self.data_type == DataType::Bool).then(|| self.data.bit(i))
    }

    /// Returns a decimal, or `None` if it is null or the column's type is not [`DataType::Decimal`].
    pub fn decimal(&self, i: usize) -> Option<Decimal> {
        (!self.is_null(i) && self.data_type == DataType::Decimal)
            .then(|| crate::decimal_at(self.data.as_slice(), i * size_of::<Decimal>()))
    }

    /// Returns a text, or `None` if it is null or the column has another type.
    pub fn text(&self, i: usize) -> Option<&str> {
        (!self.is_null(i) && self.data_type == DataType::Text)
            .then(|| std::str::from_utf8(&self.data.as_slice()[self.range(i)]).expect("only UTF-8 is appended"))
    }

    /// Returns the positions of a list's items in the only child, or `None` if it is null or the column has another type.
    pub fn items(&self, i: usize) -> Option<Range<usize>> {
        match self.data_type {
            _ if self.is_null(i) => None,
            DataType::FixedSizeList(len) => Some(i * len as usize..(i + 1) * len as usize),
            DataType::List => Some(self.range(i)),
            _ => None,
        }
    }

    /// Returns the fields of a struct, or the one column with the items of a list.
    pub fn children(&self) -> &[Column] {
        &self.children
    }

    /// Returns the child column with this name.
    pub fn child(&self, name: &str) -> Option<&Column> {
        self.children.iter().find(|child| child.name == name)
    }

    fn range(&self, i: usize) -> Range<usize> {
        let offsets = self.offsets.as_slice::<i32>();
        offsets[i] as usize..offsets[i + 1] as usize
    }
}
