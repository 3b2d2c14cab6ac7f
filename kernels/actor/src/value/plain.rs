//! Data whose bytes mean the same on every device.

use std::mem::MaybeUninit;

use crate::id::{ActorId, Key, TypeId};
use crate::{schema, stack};

/// Plain data with the C layout. States, messages and replies consist of such types.
///
/// Zero bytes are a valid value of any such type (the first variant of an enum, `None`, `false`, 0). A new actor's state has that
/// value.
///
/// # Safety
/// `SIZE`, `ALIGN` and every offset that `write`, `read` and `describe` use are those of the C layout of the type. In memory the
/// Rust type is no larger. Where `IS_ZEROED` holds, it has that layout in memory too, so zeroed memory is the value that zero bytes encode.
pub unsafe trait Plain: Copy + Send + Sync + 'static {
    /// The size of an encoded value in bytes.
    const SIZE: usize;
    /// The alignment of the C layout.
    const ALIGN: usize;

    /// Whether zeroed memory is the value that zero bytes encode. Rust chooses the layout of its own enums and tuples.
    const IS_ZEROED: bool = true;

    /// Whether a value can contain an asker or a timer.
    const HAS_ASKERS: bool = false;

    /// Describes the type, with the offsets of its fields.
    fn describe() -> schema::Type;

    /// Calls `see` with each [`Asker`](crate::asker::Asker) and timer in the value, including empty ones.
    fn each_asker(&self, _see: &mut dyn FnMut(&ActorId)) {}

    /// Writes every field at its offset; padding is left as it was, so callers start from zeros. A NaN is written in its
    /// canonical pattern.
    ///
    /// # Safety
    /// `to` is valid for writes of `SIZE` bytes; it need not be aligned.
    unsafe fn write(&self, to: *mut u8);

    /// Reads a value. Returns `None` if the bytes are invalid (a bool above 1, an unknown tag).
    ///
    /// # Safety
    /// `from` is valid for reads of `SIZE` bytes; it need not be aligned.
    unsafe fn read(from: *const u8) -> Option<Self>;

    /// Reads a value in place, using no more of the caller's stack than a small value needs. Returns false if the bytes are
    /// invalid; `to` may then hold an invalid value.
    ///
    /// # Safety
    /// `from` is as for [`Plain::read`]; `to` is aligned and valid for writes.
    #[inline]
    unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
        // SAFETY: the caller's.
        let (bytes, place) =
            unsafe { (std::slice::from_raw_parts(from, Self::SIZE), &mut *to.cast::<MaybeUninit<Self>>()) };
        let mut read = || Self::from_bytes(bytes).map(|value| place.write(value)).is_some();
        if const { stack::COPIES * Self::SIZE <= stack::SPARE_BYTES } {
            read()
        } else {
            stack::with(stack::COPIES * Self::SIZE, read)
        }
    }

    /// Returns the value that zero bytes encode.
    fn zeros() -> Self {
        *Self::boxed(&vec![0; Self::SIZE]).expect("zeros are a value of every type")
    }

    /// Decodes like [`Plain::from_bytes`], for a value that may be too large for the stack.
    fn boxed(bytes: &[u8]) -> Option<Box<Self>> {
        let mut value = Box::<Self>::new_uninit();
        // SAFETY: the slice has at least SIZE bytes, and the box holds a value once it has been read.
        unsafe {
            (bytes.len() >= Self::SIZE && Self::read_into(bytes.as_ptr(), value.as_mut_ptr()))
                .then(|| value.assume_init())
        }
    }

    /// Encodes the value. Padding is zero.
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; Self::SIZE];
        // SAFETY: the vector has SIZE bytes.
        unsafe { self.write(bytes.as_mut_ptr()) };
        bytes
    }

    /// Decodes a value. Returns `None` if the bytes are too short or invalid.
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        // SAFETY: the slice has at least SIZE bytes.
        (bytes.len() >= Self::SIZE).then(|| unsafe { Self::read(bytes.as_ptr()) }).flatten()
    }
}

/// Writes the value that zero bytes encode to `to`, in place.
///
/// # Safety
/// `to` is aligned and valid for writes.
pub unsafe fn write_zeros<T: Plain>(to: *mut T) {
    // SAFETY: the caller's. Zero bytes are a value, and where `IS_ZEROED` holds, so is zeroed memory.
    unsafe {
        if T::IS_ZEROED {
            to.write_bytes(0, 1);
        } else {
            T::read_into(vec![0; T::SIZE].as_ptr(), to);
        }
    }
}

/// Writes the [initial value](schema::Type::initial) to `to`, in place.
///
/// # Safety
/// `to` is aligned and valid for writes.
pub unsafe fn write_initial<T: Plain>(to: *mut T) {
    // SAFETY: the caller's, and the bytes have the type's size.
    assert!(unsafe { T::read_into(T::describe().initial().as_ptr(), to) }, "the initial value is one of its type");
}

macro_rules! plain_integer {
    ($($type:ident $kind:ident),*) => {$(
        // SAFETY: integers have no padding, and every pattern is a value.
        unsafe impl Plain for $type {
            const SIZE: usize = size_of::<$type>();
            const ALIGN: usize = align_of::<$type>();
            fn describe() -> schema::Type {
                schema::Type::$kind
            }
            #[inline(always)]
            unsafe fn write(&self, to: *mut u8) {
                // SAFETY: the caller's.
                unsafe { to.cast::<$type>().write_unaligned(*self) }
            }
            #[inline(always)]
            unsafe fn read(from: *const u8) -> Option<Self> {
                // SAFETY: the caller's.
                Some(unsafe { from.cast::<$type>().read_unaligned() })
            }
        }
    )*};
}
plain_integer!(u8 U8, u16 U16, u32 U32, u64 U64, i8 I8, i16 I16, i32 I32, i64 I64);

macro_rules! plain_float {
    ($($type:ident $kind:ident $bits:ident $nan:literal),*) => {$(
        // SAFETY: floats have no padding, and every pattern is a value.
        unsafe impl Plain for $type {
            const SIZE: usize = size_of::<$type>();
            const ALIGN: usize = align_of::<$type>();
            fn describe() -> schema::Type {
                schema::Type::$kind
            }
            #[inline(always)]
            unsafe fn write(&self, to: *mut u8) {
                let bits: $bits = if self.is_nan() { $nan } else { self.to_bits() };
                // SAFETY: the caller's.
                unsafe { to.cast::<$bits>().write_unaligned(bits) }
            }
            #[inline(always)]
            unsafe fn read(from: *const u8) -> Option<Self> {
                // SAFETY: the caller's.
                Some($type::from_bits(unsafe { from.cast::<$bits>().read_unaligned() }))
            }
        }
    )*};
}
plain_float!(f32 F32 u32 0x7fc0_0000, f64 F64 u64 0x7ff8_0000_0000_0000);

// SAFETY: one byte; only 0 and 1 are read as values.
unsafe impl Plain for bool {
    const SIZE: usize = 1;
    const ALIGN: usize = 1;
    fn describe() -> schema::Type {
        schema::Type::Bool
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller's.
        unsafe { to.write(*self as u8) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: the caller's.
        match unsafe { from.read() } {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

// SAFETY: key at 0, type at 8, four bytes always written as zero.
unsafe impl Plain for ActorId {
    const SIZE: usize = size_of::<ActorId>();
    const ALIGN: usize = align_of::<ActorId>();
    fn describe() -> schema::Type {
        schema::Type::ActorId
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller's: 16 bytes.
        unsafe {
            self.key.0.write(to);
            (self.type_id.0 as u64).write(to.add(8));
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: the caller's: 16 bytes.
        unsafe { Some(ActorId::new(TypeId(u32::read(from.add(8))?), Key(u64::read(from)?))) }
    }
}

// SAFETY: an array's elements lie one size apart, as in C.
unsafe impl<T: Plain, const N: usize> Plain for [T; N] {
    const SIZE: usize = T::SIZE * N;
    const ALIGN: usize = T::ALIGN;
    const IS_ZEROED: bool = T::IS_ZEROED;
    const HAS_ASKERS: bool = T::HAS_ASKERS;
    fn describe() -> schema::Type {
        schema::Type::Array(Box::new(T::describe()), N as u32)
    }
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        if T::HAS_ASKERS {
            self.iter().for_each(|item| item.each_asker(see));
        }
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        for (i, item) in self.iter().enumerate() {
            // SAFETY: the caller's: SIZE bytes hold N elements.
            unsafe { item.write(to.add(i * T::SIZE)) }
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        let mut items = [const { MaybeUninit::<T>::uninit() }; N];
        for (i, item) in items.iter_mut().enumerate() {
            // SAFETY: the caller's: SIZE bytes hold N elements.
            item.write(unsafe { T::read(from.add(i * T::SIZE)) }?);
        }
        // SAFETY: every element was written just above.
        Some(items.map(|item| unsafe { item.assume_init() }))
    }
    #[inline]
    unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
        // SAFETY: the caller's: both hold N elements.
        (0..N).all(|i| unsafe { T::read_into(from.add(i * T::SIZE), to.cast::<T>().add(i)) })
    }
}

// SAFETY: it has no bytes.
unsafe impl Plain for () {
    const SIZE: usize = 0;
    const ALIGN: usize = 1;
    fn describe() -> schema::Type {
        schema::Type::structure("()", 0, 1, &[])
    }
    #[inline(always)]
    unsafe fn write(&self, _: *mut u8) {}
    #[inline(always)]
    unsafe fn read(_: *const u8) -> Option<Self> {
        Some(())
    }
}

pub(crate) const fn larger(a: usize, b: usize) -> usize {
    if a > b { a } else { b }
}

/// Returns the offset of a variant's contents after the tag. All variants share it, so it has the strictest alignment.
const fn held_at(align: usize) -> usize {
    TAG_BYTES.next_multiple_of(align)
}

/// Returns the size of an enum whose variants' contents have at most this size and alignment.
const fn enum_bytes(size: usize, align: usize) -> usize {
    (held_at(align) + size.next_multiple_of(align)).next_multiple_of(larger(align, TAG_BYTES))
}

const TAG_BYTES: usize = 4;

/// Describes `Some`, `Ok` or `Err` with its contents. For `()` it has no field.
fn variant<T: Plain>(name: &str, align: usize) -> schema::Variant {
    let held = schema::Field::new(schema::HELD, held_at(align) as u32, T::describe());
    let is_nothing = std::any::TypeId::of::<T>() == std::any::TypeId::of::<()>();
    schema::Variant { name: name.into(), fields: if is_nothing { Vec::new() } else { vec![held] } }
}

fn enumeration<T: Plain>(name: String, variants: Vec<schema::Variant>) -> schema::Type {
    schema::Type::Enum(schema::Enum { name, size: T::SIZE as u32, align: T::ALIGN as u32, variants })
}

// SAFETY: the layout is that of a C enum with `None` and `Some`: the tag, then the value.
unsafe impl<T: Plain> Plain for Option<T> {
    const SIZE: usize = enum_bytes(T::SIZE, T::ALIGN);
    const ALIGN: usize = larger(T::ALIGN, TAG_BYTES);
    const IS_ZEROED: bool = false;
    const HAS_ASKERS: bool = T::HAS_ASKERS;
    fn describe() -> schema::Type {
        let none = schema::Variant { name: "None".into(), fields: Vec::new() };
        enumeration::<Self>(format!("Option<{}>", T::describe().name()), vec![none, variant::<T>("Some", T::ALIGN)])
    }
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        self.iter().for_each(|held| held.each_asker(see));
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller provides SIZE bytes, which hold the tag and the value.
        unsafe {
            (self.is_some() as u32).write(to);
            if let Some(held) = self {
                held.write(to.add(held_at(T::ALIGN)));
            }
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: as above.
        unsafe {
            match u32::read(from)? {
                0 => Some(None),
                1 => T::read(from.add(held_at(T::ALIGN))).map(Some),
                _ => None,
            }
        }
    }
}

// SAFETY: the layout is that of a C enum with `Ok` and `Err`: the tag, then the value.
unsafe impl<T: Plain, E: Plain> Plain for Result<T, E> {
    const SIZE: usize = enum_bytes(larger(T::SIZE, E::SIZE), larger(T::ALIGN, E::ALIGN));
    const ALIGN: usize = larger(larger(T::ALIGN, E::ALIGN), TAG_BYTES);
    const IS_ZEROED: bool = false;
    const HAS_ASKERS: bool = T::HAS_ASKERS || E::HAS_ASKERS;
    fn describe() -> schema::Type {
        let align = larger(T::ALIGN, E::ALIGN);
        let name = format!("Result<{}, {}>", T::describe().name(), E::describe().name());
        enumeration::<Self>(name, vec![variant::<T>("Ok", align), variant::<E>("Err", align)])
    }
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        match self {
            Ok(held) => held.each_asker(see),
            Err(held) => held.each_asker(see),
        }
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        let at = held_at(larger(T::ALIGN, E::ALIGN));
        // SAFETY: the caller provides SIZE bytes, which hold the tag and the value.
        unsafe {
            (self.is_err() as u32).write(to);
            match self {
                Ok(held) => held.write(to.add(at)),
                Err(held) => held.write(to.add(at)),
            }
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        let at = held_at(larger(T::ALIGN, E::ALIGN));
        // SAFETY: as above.
        unsafe {
            match u32::read(from)? {
                0 => T::read(from.add(at)).map(Ok),
                1 => E::read(from.add(at)).map(Err),
                _ => None,
            }
        }
    }
}

macro_rules! plain_tuple {
    ($($item:ident $index:tt),*) => {
        // SAFETY: as a struct in C, its fields one behind the other.
        unsafe impl<$($item: Plain),*> Plain for ($($item,)*) {
            const SIZE: usize = {
                let end = 0;
                $(let end = usize::next_multiple_of(end, $item::ALIGN) + $item::SIZE;)*
                usize::next_multiple_of(end, Self::ALIGN)
            };
            const ALIGN: usize = {
                let align = 1;
                $(let align = larger(align, $item::ALIGN);)*
                align
            };
            const IS_ZEROED: bool = false;
            const HAS_ASKERS: bool = false $(|| $item::HAS_ASKERS)*;
            fn describe() -> schema::Type {
                let (mut fields, mut names, mut end) = (Vec::new(), Vec::new(), 0usize);
                $(
                    let (at, ty) = (end.next_multiple_of($item::ALIGN), $item::describe());
                    names.push(ty.name());
                    fields.push(schema::Field::new(stringify!($index), at as u32, ty));
                    end = at + $item::SIZE;
                )*
                let name = format!("({})", names.join(", "));
                let _ = end;
                schema::Type::Struct(schema::Struct { name, size: Self::SIZE as u32, align: Self::ALIGN as u32, fields })
            }
            fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
                $(self.$index.each_asker(see);)*
            }
            #[inline(always)]
            unsafe fn write(&self, to: *mut u8) {
                let end = 0usize;
                $(
                    let at = end.next_multiple_of($item::ALIGN);
                    // SAFETY: the caller's: SIZE bytes hold all items.
                    unsafe { self.$index.write(to.add(at)) };
                    let end = at + $item::SIZE;
                )*
                let _ = end;
            }
            #[inline(always)]
            #[allow(non_snake_case)]
            unsafe fn read(from: *const u8) -> Option<Self> {
                let end = 0usize;
                $(
                    let at = end.next_multiple_of($item::ALIGN);
                    // SAFETY: as above.
                    let $item = unsafe { $item::read(from.add(at)) }?;
                    let end = at + $item::SIZE;
                )*
                let _ = end;
                Some(($($item,)*))
            }
            #[inline]
            unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
                let end = 0usize;
                $(
                    let at = end.next_multiple_of($item::ALIGN);
                    // SAFETY: as above, and `to` has room for all items.
                    if !unsafe { $item::read_into(from.add(at), &raw mut (*to).$index) } {
                        return false;
                    }
                    let end = at + $item::SIZE;
                )*
                let _ = end;
                true
            }
        }
    };
}
plain_tuple!(A 0);
plain_tuple!(A 0, B 1);
plain_tuple!(A 0, B 1, C 2);
plain_tuple!(A 0, B 1, C 2, D 3);
plain_tuple!(A 0, B 1, C 2, D 3, E 4);
plain_tuple!(A 0, B 1, C 2, D 3, E 4, F 5);
plain_tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
plain_tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that the value encodes to these bytes, and decodes from them.
    fn lies_at<T: Plain + PartialEq + std::fmt::Debug>(value: T, bytes: &[u8]) {
        assert_eq!(value.to_bytes(), bytes, "{value:?}");
        assert_eq!(T::from_bytes(bytes), Some(value));
        assert_eq!(T::describe().size(), bytes.len());
        assert!(size_of::<T>() <= T::SIZE && align_of::<T>() <= T::ALIGN, "{value:?}");
    }

    #[test]
    fn types_of_rust_lie_as_c_has_them() {
        lies_at(Some(7u8), &[1, 0, 0, 0, 7, 0, 0, 0]);
        lies_at(None::<bool>, &[0; 8]);
        lies_at(Some(Some(7u64)), &[1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0]);
        lies_at(Ok::<(), u16>(()), &[0; 8]);
        lies_at(Err::<u64, u16>(7), &[1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0]);
        lies_at((7u8, 1u32, true), &[7, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0]);
        assert_eq!((Option::<bool>::zeros(), <(u8, Option<i64>)>::zeros()), (None, (0, None)));
        assert_eq!(Option::<u8>::from_bytes(&[2, 0, 0, 0, 0, 0, 0, 0]), None, "there is no third variant");
    }
}
