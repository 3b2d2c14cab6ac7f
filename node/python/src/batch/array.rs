//! Reads the values of arrays that belong to other libraries, in place and without the interpreter.
//!
//! Another thread may write to an array meanwhile. So no reference into one is ever made: each value is copied out by volatile
//! reads and checked afterwards, and a position that was read from an array is checked before it is used.

use pyo3::prelude::*;
use ringhold_actor::schema::Scalar;

use super::times::{self, Meaning, TimeUnit};

/// The values of one column, in one or more parts.
pub struct Column {
    /// Each part with the index of its first row.
    parts: Vec<(usize, Array)>,
    rows: usize,
    /// The objects that own the memory of the parts. A `Py` can be dropped on any thread without waiting for the
    /// interpreter.
    owners: Vec<Py<PyAny>>,
}

/// Values by position. NumPy's arrays of several dimensions count positions in bytes below the first dimension.
pub struct Array {
    /// The offset that is added to every position.
    pub offset: isize,
    /// A bit for each position, which is 0 for a null.
    pub validity: Option<Address>,
    pub values: Values,
}

pub enum Values {
    Nulls,
    /// Values of an extension type, whose storage does not show their meaning.
    Opaque,
    Range {
        start: i128,
        step: i128,
    },
    Items {
        at: Address,
        stride: isize,
        item: Item,
    },
    Bits(Address),
    Strings {
        offsets: Offsets,
        bytes: Address,
    },
    /// Arrow's string views, and the buffers with their sizes that the long ones point into.
    Views {
        views: Address,
        buffers: Vec<(Address, isize)>,
    },
    FixedLists {
        stride: isize,
        len: usize,
        step: isize,
        items: Box<Array>,
    },
    Lists {
        offsets: Offsets,
        items: Box<Array>,
    },
    Dictionary {
        indices: Box<Array>,
        len: isize,
        words: Box<Array>,
    },
}

/// A type of a fixed size, in this machine's byte order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Item {
    Scalar(Scalar),
    /// This many bytes, padded with zeros.
    Bytes(isize),
    /// This many code points of four bytes, padded with zeros.
    Chars(isize),
    /// An integer of 4, 8 or 16 bytes, which is to be divided by ten to the power of `scale`, at most 38.
    Decimal {
        bytes: u8,
        scale: u8,
    },
    Time(TimeUnit),
    /// Months and days of 32 bits, and nanoseconds of 64.
    Interval,
}

/// Where each string or list begins. None may reach beyond `end`.
pub struct Offsets {
    pub at: Address,
    pub is_wide: bool,
    pub end: isize,
}

/// One value of an array.
#[derive(Clone, Copy)]
pub enum Cell<'a> {
    Null,
    Bool(bool),
    Int(i128),
    /// With the bits of its type's mantissa.
    Float(f64, u32),
    Text(Text<'a>),
    List(List<'a>),
    /// In microseconds.
    Time(Meaning, i128),
    /// The digits of a decimal, and its places.
    Decimal(i128, u8),
    /// A value that no field takes: its description, and a suggestion.
    Refused(&'static str, &'static str),
    /// The value points outside its array.
    Broken,
}

#[derive(Clone, Copy)]
pub struct Text<'a> {
    at: &'a Address,
    start: isize,
    len: isize,
    is_utf32: bool,
}

#[derive(Clone, Copy)]
pub struct List<'a> {
    items: &'a Array,
    first: isize,
    step: isize,
    pub len: usize,
}

/// An address in the memory of an array.
#[derive(Clone, Copy)]
pub struct Address(pub *const u8);

// SAFETY: it is only read from, by volatile reads, and its column keeps the memory for any thread.
unsafe impl Send for Address {}
// SAFETY: as above.
unsafe impl Sync for Address {}

impl Column {
    pub fn empty() -> Column {
        Column { parts: Vec::new(), rows: 0, owners: Vec::new() }
    }

    /// Appends rows.
    ///
    /// # Safety
    /// For as long as `owner` lives, all memory can be read that `array` describes for the positions `0..rows`.
    pub unsafe fn append(&mut self, array: Array, rows: usize, owner: Py<PyAny>) {
        self.parts.push((self.rows, array));
        self.rows += rows;
        self.owners.push(owner);
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the type of all values, if they have one and none is null.
    pub fn item(&self) -> Option<Item> {
        match self.parts.as_slice() {
            [(_, Array { validity: None, values: Values::Items { item, .. }, .. })] => Some(*item),
            _ => None,
        }
    }

    #[inline(always)]
    pub fn get(&self, row: usize) -> Cell<'_> {
        assert!(row < self.rows);
        let (first, array) = match self.parts.as_slice() {
            [only] => only,
            parts => &parts[parts.partition_point(|(first, _)| *first <= row) - 1],
        };
        // SAFETY: the row is one of this part, for which the caller of `append` vouches.
        unsafe { array.get((row - first) as isize) }
    }
}

impl Array {
    /// Returns an array without nulls.
    pub fn of(values: Values) -> Array {
        Array { offset: 0, validity: None, values }
    }

    /// # Safety
    /// The array is in a column, and has this position.
    #[inline(always)]
    unsafe fn get(&self, position: isize) -> Cell<'_> {
        let position = position + self.offset;
        // SAFETY: the caller's.
        unsafe {
            match &self.values {
                _ if self.validity.is_some_and(|bits| !bits.bit(position)) => Cell::Null,
                Values::Items { at, stride, item } => item.read(at, position * stride),
                Values::Range { start, step } => Cell::Int(start + step * position as i128),
                _ => self.get_other(position),
            }
        }
    }

    /// Reads a value of the rarer layouts. `position` includes the offset.
    unsafe fn get_other(&self, position: isize) -> Cell<'_> {
        let text = |at, start, len| Cell::Text(Text { at, start, len, is_utf32: false });
        // SAFETY: the caller's guarantee. Every offset that is read from the array is checked against the size of its
        // buffer.
        unsafe {
            match &self.values {
                Values::Nulls => Cell::Null,
                Values::Opaque => Cell::Refused(
                    "a value of an Arrow extension type",
                    "convert the column to numbers, text or times first",
                ),
                Values::Bits(bits) => Cell::Bool(bits.bit(position)),
                Values::Strings { offsets, bytes } => {
                    offsets.span(position).map_or(Cell::Broken, |(start, len)| text(bytes, start, len))
                }
                Values::Views { views, buffers } => {
                    let word = |index: isize| views.read::<i32>(position * 16 + index * 4) as isize;
                    match (word(0), buffers.get(word(2) as usize), word(3)) {
                        (len @ 0..=12, ..) => text(views, position * 16 + 4, len),
                        (len @ 13.., Some((at, size)), start @ 0..) if start + len <= *size => text(at, start, len),
                        _ => Cell::Broken,
                    }
                }
                Values::FixedLists { stride, len, step, items } => {
                    Cell::List(List { items, first: position * stride, step: *step, len: *len })
                }
                Values::Lists { offsets, items } => offsets
                    .span(position)
                    .map_or(Cell::Broken, |(first, len)| Cell::List(List { items, first, step: 1, len: len as usize })),
                Values::Dictionary { indices, len, words } => match indices.get(position) {
                    Cell::Int(index) if (0..*len as i128).contains(&index) => words.get(index as isize),
                    _ => Cell::Broken,
                },
                Values::Items { .. } | Values::Range { .. } => unreachable!("`get` reads these"),
            }
        }
    }
}

impl Item {
    /// # Safety
    /// There is such an item at `at + start`.
    #[inline(always)]
    unsafe fn read(self, at: &Address, start: isize) -> Cell<'_> {
        // SAFETY: the caller's.
        unsafe {
            match self {
                Item::Scalar(Scalar::Bool) => Cell::Bool(at.read::<u8>(start) != 0),
                Item::Scalar(Scalar::U8) => Cell::Int(at.read::<u8>(start).into()),
                Item::Scalar(Scalar::U16) => Cell::Int(at.read::<u16>(start).into()),
                Item::Scalar(Scalar::U32) => Cell::Int(at.read::<u32>(start).into()),
                Item::Scalar(Scalar::U64) => Cell::Int(at.read::<u64>(start).into()),
                Item::Scalar(Scalar::I8) => Cell::Int(at.read::<i8>(start).into()),
                Item::Scalar(Scalar::I16) => Cell::Int(at.read::<i16>(start).into()),
                Item::Scalar(Scalar::I32) => Cell::Int(at.read::<i32>(start).into()),
                Item::Scalar(Scalar::I64) => Cell::Int(at.read::<i64>(start).into()),
                Item::Scalar(Scalar::F32) => Cell::Float(at.read::<f32>(start).into(), f32::MANTISSA_DIGITS),
                Item::Scalar(Scalar::F64) => Cell::Float(at.read::<f64>(start), f64::MANTISSA_DIGITS),
                Item::Bytes(len) => Cell::Text(Text { at, start, len, is_utf32: false }.unpadded()),
                Item::Chars(len) => Cell::Text(Text { at, start, len, is_utf32: true }.unpadded()),
                Item::Decimal { bytes: 4, scale } => Cell::Decimal(at.read::<i32>(start).into(), scale),
                Item::Decimal { bytes: 8, scale } => Cell::Decimal(at.read::<i64>(start).into(), scale),
                Item::Decimal { scale, .. } => Cell::Decimal(at.read::<i128>(start), scale),
                Item::Time(unit) if unit.size() == 4 => unit.cell(at.read::<i32>(start).into()),
                Item::Time(unit) => unit.cell(at.read::<i64>(start)),
                Item::Interval => times::interval(at.read(start), at.read(start + 4), at.read(start + 8)),
            }
        }
    }
}

impl Offsets {
    /// Returns the offset at this position.
    ///
    /// # Safety
    /// There is one.
    pub unsafe fn get(&self, position: isize) -> isize {
        // SAFETY: the caller's.
        unsafe {
            match self.is_wide {
                true => self.at.read::<i64>(position * 8) as isize,
                false => self.at.read::<i32>(position * 4) as isize,
            }
        }
    }

    /// Returns the start and length of the string or list at this position, which must exist.
    unsafe fn span(&self, position: isize) -> Option<(isize, isize)> {
        // SAFETY: there is one more offset than there are positions.
        let (start, stop) = unsafe { (self.get(position), self.get(position + 1)) };
        (0 <= start && start <= stop && stop <= self.end).then(|| (start, stop - start))
    }
}

impl Text<'_> {
    /// Copies as much of the text as fits, and returns its length in bytes. The copy may not be valid UTF-8.
    pub fn copy_to(self, out: &mut [u8]) -> usize {
        let mut len = 0;
        let mut push = |byte| {
            if let Some(place) = out.get_mut(len) {
                *place = byte;
            }
            len += 1;
        };
        for unit in (0..self.len).map(|index| self.unit(index)) {
            match char::from_u32(unit) {
                _ if !self.is_utf32 => push(unit as u8),
                Some(char) => char.encode_utf8(&mut [0; 4]).bytes().for_each(&mut push),
                // No UTF-8 has this byte.
                None => push(0xff),
            }
        }
        len
    }

    pub fn to_vec(self) -> Vec<u8> {
        let mut bytes = vec![0; self.copy_to(&mut [])];
        self.copy_to(&mut bytes);
        bytes
    }

    fn unpadded(self) -> Self {
        Text { len: (0..self.len).rfind(|index| self.unit(*index) != 0).map_or(0, |last| last + 1), ..self }
    }

    fn unit(self, index: isize) -> u32 {
        debug_assert!(index < self.len);
        // SAFETY: a text lies within the array that it borrows from, and callers stay below its length.
        unsafe {
            match self.is_utf32 {
                true => self.at.read::<u32>(self.start + index * 4),
                false => self.at.read::<u8>(self.start + index).into(),
            }
        }
    }
}

impl<'a> List<'a> {
    pub fn cells(self) -> impl Iterator<Item = Cell<'a>> {
        // SAFETY: a list lies within the array that it borrows from.
        (0..self.len as isize).map(move |index| unsafe { self.items.get(self.first + index * self.step) })
    }
}

impl Address {
    /// # Safety
    /// The bytes at this offset can be read, and every pattern of them is a `T`. They need not be aligned.
    #[inline(always)]
    pub unsafe fn read<T: Copy>(self, offset: isize) -> T {
        #[repr(C, packed)]
        struct Unaligned<T>(T);
        // SAFETY: the caller's.
        unsafe {
            match self.0.offset(offset).cast::<T>() {
                at if at.is_aligned() => at.read_volatile(),
                at => at.cast::<Unaligned<T>>().read_volatile().0,
            }
        }
    }

    #[inline(always)]
    unsafe fn bit(self, position: isize) -> bool {
        // SAFETY: the caller's.
        unsafe { self.read::<u8>(position / 8) >> (position % 8) & 1 == 1 }
    }
}
