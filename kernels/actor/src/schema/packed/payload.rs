//! The packed form of a message, a reply or an event's value. Writers use it if the layout exceeds [`PLAIN_BYTES_MAX`] and the
//! packed value is smaller than that layout. Readers accept both forms.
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
//! A trailer of up to [`TRAILER_BYTES`] may follow either form. All functions here keep it.

use std::borrow::Cow;
use std::mem::MaybeUninit;

use super::plan::{self, Step};
use super::{Invalid, read, write};
use crate::asker::TRAILER_BYTES;
use crate::message::PLAIN_BYTES_MAX;
use crate::schema::Type;

const MARKER: u8 = 0xfe;
const WORD_BYTES: usize = 4;

/// Packs and unpacks the messages or the replies of one layout.
#[derive(Clone, Debug)]
pub struct Codec {
    /// The fields of each variant. It is empty if the layout is too small to pack.
    variants: Vec<Vec<Step>>,
    key_at: usize,
    plain_bytes: usize,
}

impl Codec {
    /// Compiles the layout of a type's messages or replies.
    pub fn of(ty: &Type) -> Codec {
        Codec::of_variants(ty, |_| true)
    }

    fn of_variants(ty: &Type, is_wanted: impl Fn(usize) -> bool) -> Codec {
        let plain_bytes = ty.size();
        let (Type::Enum(of), true) = (ty, plain_bytes > PLAIN_BYTES_MAX) else {
            return Codec { variants: Vec::new(), key_at: plain_bytes, plain_bytes };
        };
        let ends = of.variants.iter().flat_map(|of| &of.fields).map(|field| field.offset as usize + field.ty.size());
        let key_at = ends.fold(WORD_BYTES, usize::max).next_multiple_of(of.align.max(1) as usize).min(plain_bytes);
        let variants = of.variants.iter().enumerate();
        let variants = variants.map(|(tag, of)| if is_wanted(tag) { plan::of_fields(&of.fields) } else { Vec::new() });
        Codec { variants: variants.collect(), key_at, plain_bytes }
    }

    /// Returns whether writers pack values of this layout.
    #[inline]
    pub fn is_used(&self) -> bool {
        !self.variants.is_empty()
    }

    /// Returns a payload in the form that writers use. One that is packed already, or is no value of the layout, stays as it is.
    #[inline]
    pub fn pack<'a>(&self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        let fields = payload.first_chunk().and_then(|tag| self.variants.get(u32::from_le_bytes(*tag) as usize));
        let Some((fields, (plain, trailer))) = fields.zip(payload.split_at_checked(self.plain_bytes)) else {
            return Cow::Borrowed(payload);
        };
        let packed = self.pack_fields(fields, plain, trailer);
        if packed.len() < payload.len() { Cow::Owned(packed) } else { Cow::Borrowed(payload) }
    }

    fn pack_fields(&self, fields: &[Step], plain: &[u8], trailer: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        out.extend([0; WORD_BYTES]);
        out.extend_from_slice(&plain[..WORD_BYTES]);
        out.extend_from_slice(&plain[self.key_at..]);
        // SAFETY: all bytes are initialised, and are only read.
        unsafe { write::steps(fields, &*(std::ptr::from_ref(plain) as *const [MaybeUninit<u8>]), &mut out) };
        out.resize(out.len().next_multiple_of(WORD_BYTES), 0);
        let [low, middle, high, _] = (out.len() as u32).to_le_bytes();
        out[..WORD_BYTES].copy_from_slice(&[low, middle, high, MARKER]);
        out.extend_from_slice(trailer);
        out
    }

    /// Returns a payload in its plain form. One that is not packed stays as it is, whether it is valid or not.
    ///
    /// # Errors
    /// If a packed payload is no value of the layout. No more than the layout's size is allocated before that is known.
    #[inline]
    pub fn unpack<'a>(&self, payload: &'a [u8]) -> Result<Cow<'a, [u8]>, Invalid> {
        if !is_packed(payload) {
            return Ok(Cow::Borrowed(payload));
        }
        let mut plain = vec![0; self.unpacked_bytes(payload)];
        self.unpack_to(payload, &mut plain)?;
        Ok(Cow::Owned(plain))
    }

    /// Returns the size of a payload's plain form, with its trailer.
    pub fn unpacked_bytes(&self, payload: &[u8]) -> usize {
        self.plain_bytes + trailer(payload, self.plain_bytes).map_or(0, <[u8]>::len).min(TRAILER_BYTES)
    }

    /// Writes the plain form of a packed payload into as many zeros as [`Codec::unpacked_bytes`] says.
    ///
    /// # Errors
    /// As [`Codec::unpack`].
    pub fn unpack_to(&self, payload: &[u8], zeros: &mut [u8]) -> Result<(), Invalid> {
        let (packed, trailer) = packed_bytes(payload).and_then(|at| payload.split_at_checked(at)).ok_or(Invalid)?;
        if trailer.len() > TRAILER_BYTES {
            return Err(Invalid);
        }
        let (tag, rest) = packed.get(WORD_BYTES..).and_then(<[u8]>::split_first_chunk).ok_or(Invalid)?;
        let fields = self.variants.get(u32::from_le_bytes(*tag) as usize).ok_or(Invalid)?;
        let (key, mut rest) = rest.split_at_checked(self.plain_bytes - self.key_at).ok_or(Invalid)?;
        let (plain, behind) = zeros.split_at_mut(self.plain_bytes);
        plain[..WORD_BYTES].copy_from_slice(tag);
        plain[self.key_at..].copy_from_slice(key);
        behind.copy_from_slice(trailer);
        read::steps(fields, &mut rest, plain)?;
        let is_padding = rest.len() < WORD_BYTES && rest.iter().all(|byte| *byte == 0);
        if is_padding && packed.len().is_multiple_of(WORD_BYTES) { Ok(()) } else { Err(Invalid) }
    }
}

/// Like [`Codec::pack`], for a single value.
#[inline]
pub fn pack<'a>(ty: &Type, payload: &'a [u8]) -> Cow<'a, [u8]> {
    if payload.len() <= PLAIN_BYTES_MAX { Cow::Borrowed(payload) } else { codec_for(ty, payload).pack(payload) }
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

/// Returns the bytes that follow a value of a layout with `plain_bytes`, or `None` if the value is cut off.
#[inline]
pub fn trailer(payload: &[u8], plain_bytes: usize) -> Option<&[u8]> {
    payload.get(packed_bytes(payload).unwrap_or(plain_bytes)..)
}
