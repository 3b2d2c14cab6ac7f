//! Typed keys, which an actor type declares with `#[ringhold::actor(key = ..)]`.
//!
//! Routing and devices use only the 64-bit [`Key`]. For a `Text` or `Uuid` key, that is the hash of the text. The text itself is
//! stored behind the fields of every message and state of the type, padded with zeros. An actor takes the text of the first message
//! that has one, and refuses messages with another: see [`claim_key`].

use std::fmt;

use serde_json::Value;

use super::{ActorId, Form, Key, Recipient, TypeId, UntypedKey, fnv1a, is_digits, parse_number};
use crate::actor::{Actor, Fault, FaultKind, Handled};
use crate::json::TypeNames;
use crate::schema::Type;
use crate::suggest::excerpt;
use crate::text::Text;
use crate::uuid::{self, Uuid};

/// The type of an actor type's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum KeyType {
    /// Nothing is declared. Numbers, short names and hashes share one key space: see [`Key`].
    #[default]
    Untyped,
    /// Numbers, which are never shown as names.
    U64,
    /// Text of up to this many bytes.
    Text(u8),
    /// UUIDs.
    Uuid,
}

impl KeyType {
    /// Returns how many bytes of text each state and message stores.
    pub const fn bytes(self) -> usize {
        match self {
            KeyType::Untyped | KeyType::U64 => 0,
            KeyType::Text(capacity) => capacity as usize,
            KeyType::Uuid => uuid::BYTES,
        }
    }

    /// Returns whether keys are stored as text, and routed by their hash.
    pub const fn is_stored(self) -> bool {
        self.bytes() > 0
    }

    /// Returns how much the key adds to the size of a state or message with this alignment.
    pub const fn room(self, align: usize) -> usize {
        self.bytes().next_multiple_of(align)
    }

    /// Returns whether every key of `other` is a key of this type.
    pub const fn holds(self, other: KeyType) -> bool {
        match (self, other) {
            (KeyType::Text(capacity), KeyType::Text(other)) => other <= capacity,
            (KeyType::Uuid, KeyType::Uuid) | (KeyType::Untyped | KeyType::U64, KeyType::Untyped | KeyType::U64) => true,
            _ => false,
        }
    }

    /// Reads a key that is given as text. A `Text` key is taken literally, and an untyped one is read by [`Key::parse`].
    ///
    /// # Errors
    /// If the text is not a key of this type.
    pub fn parse(self, text: &str) -> Result<FullKey, String> {
        let stored = |text: &str| FullKey { text: text.into(), ..self.without_text(Key::hashed(text)) };
        match self {
            KeyType::Untyped => Key::parse(text).map(FullKey::from),
            KeyType::U64 if !is_digits(text) => {
                Err(format!("`{}` is not a number, and the keys of this actor type are `u64`s", excerpt(text)))
            }
            KeyType::U64 if text.len() > 1 && text.starts_with('0') => {
                Err(format!("`{}` begins with a zero, which a `u64` key would lose: remove it", excerpt(text)))
            }
            KeyType::U64 => parse_number(text).map(|key| self.without_text(key)),
            KeyType::Text(_) if text.is_empty() => Err("a key cannot be empty".into()),
            KeyType::Text(_) if text.contains('\0') => Err("a key cannot contain a zero byte".into()),
            KeyType::Text(capacity) if text.len() > usize::from(capacity) => Err(format!(
                "`{}` has {} bytes, and the keys of this actor type have at most {capacity}",
                excerpt(text),
                text.len()
            )),
            KeyType::Text(_) => Ok(stored(text)),
            KeyType::Uuid => Uuid::parse(text).map(|uuid| stored(uuid.as_str())).map_err(|error| error.to_string()),
        }
    }

    /// Accepts a key that is given as a number.
    ///
    /// # Errors
    /// If keys are text. A number is not converted, because it may have lost leading zeros, or be a hash.
    #[inline(always)]
    pub fn number(self, number: u64) -> Result<FullKey, String> {
        match self {
            KeyType::Untyped => Ok(UntypedKey::number(number).into()),
            KeyType::U64 => Ok(self.without_text(Key(number))),
            _ => Err(format!("{number} is a number, and the keys of this actor type are `{self}`: give it as text")),
        }
    }

    /// Reads a key from a JSON number or string.
    ///
    /// # Errors
    /// As [`KeyType::parse`] and [`KeyType::number`], and for any other value.
    pub fn of_json(self, value: &Value) -> Result<FullKey, String> {
        if let Value::String(text) = value {
            return self.parse(text);
        }
        let number = crate::json::whole_number(value).and_then(|number| u64::try_from(number).ok());
        number.map_or_else(|| Err("a key is a string or a non-negative integer".into()), |number| self.number(number))
    }

    /// Wraps the 64 bits of a key. If the type stores text, that remains unknown.
    #[inline(always)]
    pub const fn without_text(self, key: Key) -> FullKey {
        FullKey { key, of: self, text: String::new(), form: Form::Unknown }
    }

    /// Completes a key with the stored text at the start of `bytes`. If there are too few bytes, the text remains unknown.
    pub fn with_stored(self, key: Key, bytes: &[u8]) -> FullKey {
        let stored = bytes.get(..self.bytes()).unwrap_or_default();
        FullKey { text: String::from_utf8_lossy(unpadded(stored)).into(), ..self.without_text(key) }
    }

    /// Reads the key that is stored in a state or a message of the type `ty`.
    pub fn read(self, key: Key, ty: &Type, bytes: &[u8]) -> FullKey {
        self.with_stored(key, ty.key_at(self).and_then(|at| bytes.get(at..)).unwrap_or_default())
    }
}

/// Writes the type as it is declared.
impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyType::Untyped => f.write_str("untyped"),
            KeyType::U64 => f.write_str("u64"),
            KeyType::Text(capacity) => write!(f, "Text<{capacity}>"),
            KeyType::Uuid => f.write_str("Uuid"),
        }
    }
}

impl Key {
    /// Hashes the stored text of a `Text` or `Uuid` key, which may be padded with zeros.
    #[inline]
    pub fn of_stored(stored: &[u8]) -> Key {
        Key(fnv1a(unpadded(stored)))
    }
}

/// A key as its user knows it, with the 64 bits by which it is routed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullKey {
    /// The number, or the hash of the text.
    pub key: Key,
    of: KeyType,
    /// Empty if the type stores no text, or the text is unknown.
    text: String,
    /// Known only for untyped keys.
    form: Form,
}

impl From<UntypedKey> for FullKey {
    #[inline(always)]
    fn from(UntypedKey { key, form }: UntypedKey) -> FullKey {
        FullKey { form, ..KeyType::Untyped.without_text(key) }
    }
}

impl FullKey {
    /// Converts a key of the actor type `A`. A number for a type with text keys is a compile error, and so is the reverse.
    ///
    /// # Errors
    /// If the text is not a key of the type.
    #[inline(always)]
    pub fn of<A: Actor, K: AsKey>(key: K) -> Result<FullKey, String> {
        const {
            match K::IS_TEXT {
                Some(true) => {
                    assert!(A::KEY.is_stored(), "this actor type's keys are not text: pass a `u64` or a `Key`")
                }
                Some(false) => {
                    assert!(!A::KEY.is_stored(), "this actor type's keys are text: pass a `&str` or a `Uuid`")
                }
                None => {}
            }
        }
        key.into_key(A::KEY)
    }

    /// Returns the key's type.
    pub fn key_type(&self) -> KeyType {
        self.of
    }

    /// Returns whether an untyped key is a number or a name.
    pub fn form(&self) -> Form {
        self.form
    }

    /// Returns the key with this form, if it is untyped.
    #[must_use]
    pub fn with_form(self, form: Form) -> FullKey {
        if self.of == KeyType::Untyped { FullKey { form, ..self } } else { self }
    }

    /// Returns the recipient of a message to this key's actor.
    #[inline(always)]
    pub fn recipient(&self, of: TypeId) -> Recipient {
        Recipient { id: ActorId::new(of, self.key), form: self.form }
    }

    /// Returns the 64 bits with their form.
    pub fn untyped(&self) -> UntypedKey {
        UntypedKey { key: self.key, form: self.form }
    }

    /// Returns the text of a `Text` or `Uuid` key, if it is known.
    pub fn text(&self) -> Option<&str> {
        (!self.text.is_empty()).then_some(self.text.as_str())
    }

    /// Stores the text in an encoded message or state of the type `ty`. Does nothing for keys that are numbers.
    ///
    /// # Panics
    /// If there are fewer bytes than the type's size.
    pub fn write(&self, ty: &Type, bytes: &mut [u8]) {
        if let Some(at) = ty.key_at(self.of) {
            self.fill(&mut bytes[at..ty.size()]);
        }
    }

    /// Fills the room behind the fields of a message or state.
    #[doc(hidden)]
    #[inline]
    pub fn fill(&self, room: &mut [u8]) {
        let (text, padding) = room.split_at_mut(self.text.len());
        text.copy_from_slice(self.text.as_bytes());
        padding.fill(0);
    }

    /// Converts the key to JSON that [`KeyType::of_json`] reads back. Unknown text is shown as its hash, which is refused there.
    pub fn to_json(&self, names: &TypeNames) -> Value {
        match self.text() {
            Some(text) => text.into(),
            None if self.of.is_stored() => self.key.0.into(),
            None if self.of == KeyType::Untyped => names.untyped_to_json(self.untyped()),
            None => names.key_to_json(self.of, self.key),
        }
    }
}

/// Writes the key in a form that [`KeyType::parse`] reads back. Control characters are escaped, and unknown text is `#` and its hash.
impl fmt::Display for FullKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.of, self.text()) {
            (_, Some(text)) if text.contains(char::is_control) => f.pad(&text.escape_debug().to_string()),
            (_, Some(text)) => f.pad(text),
            (KeyType::Untyped, None) => fmt::Display::fmt(&self.untyped(), f),
            (KeyType::U64, None) => fmt::Display::fmt(&self.key.0, f),
            (KeyType::Text(_) | KeyType::Uuid, None) => f.pad(&format!("#{}", self.key.0)),
        }
    }
}

/// A value that names an actor: a `u64`, a [`Key`] or an [`UntypedKey`], or for types with `Text` or `Uuid` keys a string, a [`Text`] or a [`Uuid`].
pub trait AsKey {
    /// Whether the value is text, if that is known at compile time.
    const IS_TEXT: Option<bool>;

    /// Converts the value to a key of this type.
    ///
    /// # Errors
    /// If it is not such a key.
    fn into_key(self, of: KeyType) -> Result<FullKey, String>;
}

impl AsKey for u64 {
    const IS_TEXT: Option<bool> = Some(false);

    #[inline(always)]
    fn into_key(self, of: KeyType) -> Result<FullKey, String> {
        of.number(self)
    }
}

impl AsKey for Key {
    const IS_TEXT: Option<bool> = Some(false);

    #[inline(always)]
    fn into_key(self, of: KeyType) -> Result<FullKey, String> {
        if of.is_stored() { of.number(self.0) } else { Ok(of.without_text(self)) }
    }
}

impl AsKey for UntypedKey {
    const IS_TEXT: Option<bool> = Some(false);

    fn into_key(self, of: KeyType) -> Result<FullKey, String> {
        if of == KeyType::U64 && self.form == Form::Name {
            return Err(format!("`{self}` is a name, and the keys of this actor type are `u64`s"));
        }
        self.key.into_key(of).map(|key| key.with_form(self.form))
    }
}

macro_rules! text_as_key {
    ($($text:ty),*) => {$(
        impl AsKey for $text {
            const IS_TEXT: Option<bool> = Some(true);

            fn into_key(self, of: KeyType) -> Result<FullKey, String> {
                of.parse(AsRef::<str>::as_ref(&self))
            }
        }
    )*};
}
text_as_key!(&str, &&str, String, &String);

impl<const N: usize> AsKey for Text<N> {
    const IS_TEXT: Option<bool> = Some(true);

    fn into_key(self, of: KeyType) -> Result<FullKey, String> {
        of.parse(self.as_str())
    }
}

impl AsKey for Uuid {
    const IS_TEXT: Option<bool> = Some(true);

    fn into_key(self, of: KeyType) -> Result<FullKey, String> {
        of.parse(self.as_str())
    }
}

impl AsKey for FullKey {
    const IS_TEXT: Option<bool> = None;

    fn into_key(self, of: KeyType) -> Result<FullKey, String> {
        if self.of == of { Ok(self) } else { Err(format!("the key `{self}` is `{}`, and not `{of}`", self.of)) }
    }
}

/// The receiver of a handler's message.
pub trait Receiver: Copy {
    /// Returns the actor's id.
    fn id(&self) -> ActorId;

    /// Returns the text of the actor's key, padded with zeros. It is empty if only the id is known.
    fn text(&self) -> &[u8];
}

impl Receiver for ActorId {
    #[inline(always)]
    fn id(&self) -> ActorId {
        *self
    }

    #[inline(always)]
    fn text(&self) -> &[u8] {
        &[]
    }
}

/// An actor's type and the text of its key. A handler's `id(text)` compiles to this.
#[derive(Clone, Copy)]
pub struct Address<const N: usize>(pub TypeId, pub [u8; N]);

impl<const N: usize> Receiver for Address<N> {
    #[inline]
    fn id(&self) -> ActorId {
        ActorId::new(self.0, Key::of_stored(&self.1))
    }

    #[inline(always)]
    fn text(&self) -> &[u8] {
        &self.1
    }
}

/// Compares the key in a message with that of its actor, before the handler runs. An actor without a key takes the message's. A
/// message without one was sent to an `ActorId`, and belongs to whichever actor has that hash.
///
/// `claim_key` in `kernels/cuda/keys.cuh` does the same.
#[inline(always)]
pub(crate) fn claim_key(own: &mut [u8], given: &[u8]) -> Handled {
    if given.first().is_none_or(|first| *first == 0) || own == given {
        return Ok(());
    }
    if own[0] != 0 {
        return Err(Fault { kind: FaultKind::KeyCollision, line: 0 });
    }
    own.copy_from_slice(given);
    Ok(())
}

/// Returns stored text without its padding.
pub fn unpadded(stored: &[u8]) -> &[u8] {
    &stored[..stored.iter().position(|byte| *byte == 0).unwrap_or(stored.len())]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_typed_key_comes_back_as_it_was_given() {
        let (plain, strings) = (TypeNames::default(), TypeNames::default().with_string_integers());
        let texts =
            ["F", "007", "10001", "name:x", "hash:ada@example.com", " Zoë "].map(|text| (KeyType::Text(20), text));
        let numbers = ["0", "65", "31024", "18446744073709551615"].map(|text| (KeyType::U64, text));
        for (of, text) in texts.into_iter().chain(numbers) {
            let key = of.parse(text).unwrap();
            assert_eq!((key.to_string(), key.to_json(&strings)), (text.to_owned(), json!(text)));
            assert_eq!(of.of_json(&key.to_json(&plain)), Ok(key));
        }
        assert_eq!(KeyType::U64.number(31_024).unwrap().to_json(&plain), json!(31_024));
    }

    #[test]
    fn a_key_of_another_type_is_refused() {
        for (of, wrong) in [
            (KeyType::U64, json!("JFK")),
            (KeyType::U64, json!("007")),
            (KeyType::U64, json!(-1)),
            (KeyType::Text(4), json!(7)),
            (KeyType::Text(4), json!("")),
            (KeyType::Text(4), json!("abcde")),
            (KeyType::Text(4), json!("a\0")),
            (KeyType::Uuid, json!("ada")),
        ] {
            assert!(of.of_json(&wrong).is_err(), "{wrong} as {of}");
        }
    }

    #[test]
    fn an_untyped_key_that_is_printed_as_a_string_reads_back() {
        let strings = TypeNames::default().with_string_integers();
        for key in (0..40_000).map(Key).chain([Key::hashed("ada@example.com")]) {
            let printed = KeyType::Untyped.without_text(key).to_json(&strings);
            assert!(printed.is_string());
            assert_eq!(KeyType::Untyped.of_json(&printed).map(|read| read.key), Ok(key));
            let number = KeyType::Untyped.number(key.0).unwrap();
            assert_eq!(KeyType::Untyped.of_json(&number.to_json(&strings)), Ok(number));
        }
    }
}
