//! Booleans and numbers: the types whose values have no parts.

use std::ops::RangeInclusive;

/// A boolean or a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant is named after its Rust type")]
pub enum Scalar {
    Bool,
    U8,
    U16,
    U32,
    U64,
    I8,
    I16,
    I32,
    I64,
    F32,
    F64,
}

/// The value of a [`Scalar`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ScalarValue {
    /// A `bool`.
    Bool(bool),
    /// An unsigned integer of any width.
    Unsigned(u64),
    /// A signed integer of any width.
    Signed(i64),
    /// An `f32`.
    F32(f32),
    /// An `f64`.
    F64(f64),
}

impl Scalar {
    /// Returns the name of the Rust type.
    pub const fn name(self) -> &'static str {
        match self {
            Scalar::Bool => "bool",
            Scalar::U8 => "u8",
            Scalar::U16 => "u16",
            Scalar::U32 => "u32",
            Scalar::U64 => "u64",
            Scalar::I8 => "i8",
            Scalar::I16 => "i16",
            Scalar::I32 => "i32",
            Scalar::I64 => "i64",
            Scalar::F32 => "f32",
            Scalar::F64 => "f64",
        }
    }

    /// Returns the size in bytes, which is also the alignment.
    #[inline]
    pub const fn size(self) -> usize {
        match self {
            Scalar::Bool | Scalar::U8 | Scalar::I8 => 1,
            Scalar::U16 | Scalar::I16 => 2,
            Scalar::U32 | Scalar::I32 | Scalar::F32 => 4,
            Scalar::U64 | Scalar::I64 | Scalar::F64 => 8,
        }
    }

    /// Returns whether this is an unsigned integer.
    #[inline]
    pub const fn is_unsigned(self) -> bool {
        matches!(self, Scalar::U8 | Scalar::U16 | Scalar::U32 | Scalar::U64)
    }

    /// Returns whether this is a signed integer.
    #[inline]
    pub const fn is_signed(self) -> bool {
        matches!(self, Scalar::I8 | Scalar::I16 | Scalar::I32 | Scalar::I64)
    }

    /// Returns whether this is a floating-point number.
    #[inline]
    pub const fn is_float(self) -> bool {
        matches!(self, Scalar::F32 | Scalar::F64)
    }

    /// Returns the range of an integer type, or `None` for the other types.
    pub fn range(self) -> Option<RangeInclusive<i128>> {
        let count = 1i128 << (8 * self.size());
        let min = if self.is_signed() { -count / 2 } else { 0 };
        (self.is_signed() || self.is_unsigned()).then_some(min..=min + count - 1)
    }

    /// Reads the little-endian value at the start of `bytes`. Returns `None` for a `bool` that is neither 0 nor 1.
    ///
    /// # Panics
    /// If `bytes` is shorter than [`Scalar::size`].
    #[inline(always)]
    pub fn read(self, bytes: &[u8]) -> Option<ScalarValue> {
        Some(match self {
            Scalar::Bool if bytes[0] > 1 => return None,
            Scalar::Bool => ScalarValue::Bool(bytes[0] == 1),
            Scalar::U8 => ScalarValue::Unsigned(bytes[0].into()),
            Scalar::U16 => ScalarValue::Unsigned(u16::from_le_bytes(first(bytes)).into()),
            Scalar::U32 => ScalarValue::Unsigned(u32::from_le_bytes(first(bytes)).into()),
            Scalar::U64 => ScalarValue::Unsigned(u64::from_le_bytes(first(bytes))),
            Scalar::I8 => ScalarValue::Signed(bytes[0].cast_signed().into()),
            Scalar::I16 => ScalarValue::Signed(i16::from_le_bytes(first(bytes)).into()),
            Scalar::I32 => ScalarValue::Signed(i32::from_le_bytes(first(bytes)).into()),
            Scalar::I64 => ScalarValue::Signed(i64::from_le_bytes(first(bytes))),
            Scalar::F32 => ScalarValue::F32(f32::from_le_bytes(first(bytes))),
            Scalar::F64 => ScalarValue::F64(f64::from_le_bytes(first(bytes))),
        })
    }
}

#[inline(always)]
fn first<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes.first_chunk().expect("a value has as many bytes as its type")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plain::Plain;
    use crate::schema::Shape;

    fn scalar_of<T: Plain>() -> Scalar {
        let Shape::Scalar(scalar) = T::describe().shape() else { panic!("not a scalar") };
        assert_eq!((scalar.name(), scalar.size()), (std::any::type_name::<T>(), size_of::<T>()));
        scalar
    }

    #[test]
    fn every_scalar_agrees_with_its_rust_type() {
        macro_rules! check_integers {
            ($value:ident: $($int:ty)*) => {$(
                let scalar = scalar_of::<$int>();
                assert_eq!(scalar.range(), Some(i128::from(<$int>::MIN)..=i128::from(<$int>::MAX)));
                for number in [<$int>::MIN, 1, <$int>::MAX] {
                    assert_eq!(scalar.read(&number.to_bytes()), Some(ScalarValue::$value(number.into())));
                }
            )*};
        }
        check_integers!(Unsigned: u8 u16 u32 u64);
        check_integers!(Signed: i8 i16 i32 i64);
        assert_eq!(scalar_of::<f32>().read(&0.1f32.to_bytes()), Some(ScalarValue::F32(0.1)));
        assert_eq!(scalar_of::<f64>().read(&0.1f64.to_bytes()), Some(ScalarValue::F64(0.1)));
        let bools = [0, 1, 2].map(|byte| scalar_of::<bool>().read(&[byte]));
        assert_eq!(bools, [Some(ScalarValue::Bool(false)), Some(ScalarValue::Bool(true)), None]);
        assert_eq!([Scalar::Bool, Scalar::F32, Scalar::F64].map(Scalar::range), [None, None, None]);
    }
}
