//! The packed form of a message, a reply or an event's value. Writers use it if the layout exceeds [`PLAIN_BYTES_MAX`] and the
//! packed value is smaller than that layout. Readers accept both forms. A layout that [grows](Type::grows) always travels packed.
//!
//! | bytes | field |
//! |---|---|
//! | 3 | the size of this whole form, little-endian |
//! | 1 | `fe`. No tag has this in its last byte, nor has a label |
//! | 4 | the variant's tag |
//! | the key's room | the text of the receiver's key, as in the layout |
//! | | the variant's fields, [packed](super) |
//! | 0 to 3 | zeros, up to a multiple of four |
//!
//! A trailer of up to [`TRAILER_BYTES`] may follow either form. The functions here keep it, except that the plain form of a
//! growing value has its tail in that place.

use std::borrow::Cow;

use super::Invalid;
use super::plan::{self, Step};
use super::read::{self, Target};
use super::write::{Memory, Writer, memory};
use crate::asker::TRAILER_BYTES;
use crate::message::PLAIN_BYTES_MAX;
use crate::registry::STATE_BYTES_MAX;
use crate::schema::Type;
use crate::schema::growing::Out;

const MARKER: u8 = 0xfe;
const WORD_BYTES: usize = 4;
/// The offset of the key in the packed form.
pub const KEY_AT: usize = 2 * WORD_BYTES;
/// The first word cannot describe a longer form.
const FORM_BYTES_MAX: usize = (1 << 24) - WORD_BYTES;

/// Packs and unpacks the messages or the replies of one layout.
#[derive(Clone, Debug)]
pub struct Codec {
    /// The fields of each variant. It is empty if the layout is too small to pack.
    variants: Vec<Vec<Step>>,
    key_at: usize,
    plain_bytes: usize,
    grows: bool,
}

impl Codec {
    /// Compiles the layout of a type's messages or replies.
    pub fn of(ty: &Type) -> Codec {
        Codec::of_variants(ty, |_| true)
    }

    fn of_variants(ty: &Type, is_wanted: impl Fn(usize) -> bool) -> Codec {
        let plain_bytes = ty.size();
        let grows = ty.grows();
        let (Type::Enum(of), true) = (ty, grows || plain_bytes > PLAIN_BYTES_MAX) else {
            return Codec { variants: Vec::new(), key_at: plain_bytes, plain_bytes, grows: false };
        };
        let ends = of.variants.iter().flat_map(|of| &of.fields).map(|field| field.offset as usize + field.ty.size());
        let key_at = ends.fold(WORD_BYTES, usize::max).next_multiple_of(of.align.max(1) as usize).min(plain_bytes);
        let variants = of.variants.iter().enumerate();
        let variants = variants.map(|(tag, of)| if is_wanted(tag) { plan::of_fields(&of.fields) } else { Vec::new() });
        Codec { variants: variants.collect(), key_at, plain_bytes, grows }
    }

    /// Returns whether writers pack values of this layout.
    #[inline]
    pub fn is_used(&self) -> bool {
        !self.variants.is_empty()
    }

    /// Returns whether the layout [grows](Type::grows).
    #[inline]
    pub fn grows(&self) -> bool {
        self.grows
    }

    /// Returns a payload in the form that writers use. One that is packed already, or is no value of the layout, stays as it is.
    #[inline]
    pub fn pack<'a>(&self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        let Some(behind) = payload.get(self.plain_bytes..).filter(|_| self.is_used() && !is_packed(payload)) else {
            return Cow::Borrowed(payload);
        };
        let mut out = Vec::with_capacity(256);
        // SAFETY: all bytes are initialised.
        if unsafe { self.write(Writer::<false> { out: &mut out, tail_left: behind.len() }, memory(payload)) }.is_err() {
            return Cow::Borrowed(payload);
        }
        if !self.grows {
            out.extend_from_slice(behind);
        }
        if self.grows || out.len() < payload.len() { Cow::Owned(out) } else { Cow::Borrowed(payload) }
    }

    /// Replaces the contents of `out` by the packed form of a value that a handler has encoded.
    ///
    /// # Errors
    /// If the value is too large to be unpacked.
    ///
    /// # Safety
    /// The value is valid, and its handles refer to a heap.
    pub(crate) unsafe fn pack_from_heap(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), Invalid> {
        out.clear();
        let tail_left = STATE_BYTES_MAX.saturating_sub(self.plain_bytes);
        // SAFETY: the caller's.
        unsafe { self.write(Writer::<true> { out, tail_left }, memory(value)) }
    }

    /// # Safety
    /// As for [`Writer::steps`]. The tag and the key are initialised.
    unsafe fn write<const IN_HEAP: bool>(&self, mut to: Writer<'_, IN_HEAP>, value: &Memory) -> Result<(), Invalid> {
        // SAFETY: the caller's.
        let (tag, key) =
            unsafe { (value[..WORD_BYTES].assume_init_ref(), value[self.key_at..self.plain_bytes].assume_init_ref()) };
        let fields = self.fields(tag)?;
        to.out.extend([0; WORD_BYTES]);
        to.out.extend_from_slice(tag);
        to.out.extend_from_slice(key);
        // SAFETY: the caller's.
        unsafe { to.steps(fields, value)? };
        let bytes = to.out.len().next_multiple_of(WORD_BYTES);
        to.out.resize(bytes, 0);
        let [low, middle, high, _] = (bytes as u32).to_le_bytes();
        to.out[..WORD_BYTES].copy_from_slice(&[low, middle, high, MARKER]);
        if bytes <= FORM_BYTES_MAX { Ok(()) } else { Err(Invalid) }
    }

    fn fields(&self, tag: &[u8]) -> Result<&[Step], Invalid> {
        let tag = u32::from_le_bytes(*tag.first_chunk().ok_or(Invalid)?);
        Ok(self.variants.get(tag as usize).ok_or(Invalid)?)
    }

    /// Returns a payload in its plain form. One that is not packed stays as it is, whether it is valid or not.
    ///
    /// # Errors
    /// If a packed payload is no value of the layout. No more than the layout's size is allocated before that is known, or than
    /// 16 MiB for a layout that grows.
    #[inline]
    pub fn unpack<'a>(&self, payload: &'a [u8]) -> Result<Cow<'a, [u8]>, Invalid> {
        if !is_packed(payload) {
            return Ok(Cow::Borrowed(payload));
        }
        let mut plain = vec![0; if self.grows { self.plain_bytes } else { self.unpacked_bytes(payload) }];
        if self.grows {
            self.read(payload, &mut Out::new(&mut plain), 0).map(drop)
        } else {
            self.unpack_to(payload, &mut plain)
        }?;
        Ok(Cow::Owned(plain))
    }

    /// Returns the size of a payload's plain form, with its trailer. The layout must not grow.
    pub fn unpacked_bytes(&self, payload: &[u8]) -> usize {
        self.plain_bytes + trailer(payload, self.plain_bytes).map_or(0, <[u8]>::len).min(TRAILER_BYTES)
    }

    /// Writes the plain form of a packed payload into as many zeros as [`Codec::unpacked_bytes`] says.
    ///
    /// # Errors
    /// As [`Codec::unpack`].
    pub fn unpack_to(&self, payload: &[u8], zeros: &mut [u8]) -> Result<(), Invalid> {
        let trailer = self.read(payload, zeros, 0)?;
        zeros[self.plain_bytes..].copy_from_slice(trailer);
        Ok(())
    }

    /// Unpacks a value to the position `at`, and returns its trailer.
    pub(crate) fn read<'a, T: Target + ?Sized>(
        &self,
        payload: &'a [u8],
        to: &mut T,
        at: usize,
    ) -> Result<&'a [u8], Invalid> {
        let (packed, trailer) = packed_bytes(payload).and_then(|at| payload.split_at_checked(at)).ok_or(Invalid)?;
        if trailer.len() > TRAILER_BYTES {
            return Err(Invalid);
        }
        let (tag, rest) = packed.get(WORD_BYTES..).and_then(<[u8]>::split_first_chunk::<WORD_BYTES>).ok_or(Invalid)?;
        let fields = self.fields(tag)?;
        let (key, mut rest) = rest.split_at_checked(self.plain_bytes - self.key_at).ok_or(Invalid)?;
        to.bytes(at, WORD_BYTES).copy_from_slice(tag);
        to.bytes(at + self.key_at, key.len()).copy_from_slice(key);
        read::steps(fields, &mut rest, to, at)?;
        let is_padding = rest.len() < WORD_BYTES && rest.iter().all(|byte| *byte == 0);
        if is_padding && packed.len().is_multiple_of(WORD_BYTES) { Ok(trailer) } else { Err(Invalid) }
    }
}

/// Like [`Codec::pack`], for a single value.
#[inline]
pub fn pack<'a>(ty: &Type, payload: &'a [u8]) -> Cow<'a, [u8]> {
    if payload.len() <= PLAIN_BYTES_MAX && !ty.grows() {
        Cow::Borrowed(payload)
    } else {
        codec_for(ty, payload).pack(payload)
    }
}

/// Like [`pack`], for a payload that the caller owns.
#[inline]
pub fn packed(ty: &Type, payload: Vec<u8>) -> Vec<u8> {
    match pack(ty, &payload) {
        Cow::Owned(packed) => packed,
        Cow::Borrowed(_) => payload,
    }
}

/// Like [`Codec::unpack`], for a single value.
///
/// # Errors
/// As [`Codec::unpack`].
#[inline]
pub fn unpack<'a>(ty: &Type, payload: &'a [u8]) -> Result<Cow<'a, [u8]>, Invalid> {
    if is_packed(payload) { codec_for(ty, payload).unpack(payload) } else { Ok(Cow::Borrowed(payload)) }
}

/// Compiles only the variant of this payload.
fn codec_for(ty: &Type, payload: &[u8]) -> Codec {
    let wanted = tag(payload).map(|tag| tag as usize);
    Codec::of_variants(ty, |tag| Some(tag) == wanted)
}

/// Returns whether a payload has the packed form.
#[inline(always)]
pub fn is_packed(payload: &[u8]) -> bool {
    packed_bytes(payload).is_some()
}

#[inline(always)]
fn packed_bytes(payload: &[u8]) -> Option<usize> {
    let &[low, middle, high, MARKER] = payload.first_chunk()? else { return None };
    Some(u32::from_le_bytes([low, middle, high, 0]) as usize)
}

/// Returns the tag of a payload's variant.
#[inline]
pub fn tag(payload: &[u8]) -> Option<u32> {
    let at = if is_packed(payload) { WORD_BYTES } else { 0 };
    payload[at..].first_chunk().map(|tag| u32::from_le_bytes(*tag))
}

/// Divides a payload into its plain value and its trailer.
///
/// # Errors
/// If it is cut off, or is packed and invalid.
pub fn split<'a>(ty: &Type, payload: &'a [u8]) -> Result<(Cow<'a, [u8]>, &'a [u8]), Invalid> {
    let plain_bytes = if ty.grows() { payload.len().max(ty.size()) } else { ty.size() };
    let trailer = trailer(payload, plain_bytes).ok_or(Invalid)?;
    Ok((unpack(ty, &payload[..payload.len() - trailer.len()])?, trailer))
}

/// Returns the bytes that follow a value of a layout with `plain_bytes`, or `None` if the value is cut off.
#[inline]
pub fn trailer(payload: &[u8], plain_bytes: usize) -> Option<&[u8]> {
    payload.get(packed_bytes(payload).unwrap_or(plain_bytes)..)
}
