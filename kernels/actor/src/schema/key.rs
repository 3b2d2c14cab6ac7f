//! How a schema describes a [typed key](crate::id::KeyType).
//!
//! The key's type is part of the state's name, as in `State<Text<64>>`, which no user-defined struct can have. Its text is not a
//! field: it enlarges the state and the message, like padding. So stored schemas keep their format, code that copies values copies
//! their keys, and code that visits fields never sees one.

use super::packed::payload;
use super::{Enum, Schema, Struct, Type};
use crate::id::{FullKey, Key, KeyType};

const STATE: &str = "State";

impl Schema {
    /// Returns the type of the actors' keys.
    pub fn key_type(&self) -> KeyType {
        self.state.key_type()
    }

    /// Returns the key of the actor with this state.
    pub fn key_in_state(&self, key: Key, state: &[u8]) -> FullKey {
        self.key_type().read(key, &self.state, state)
    }

    /// Returns the key of this message's receiver.
    pub fn key_in_message(&self, key: Key, payload: &[u8]) -> FullKey {
        self.key_type().read(key, &self.message, &payload::unpack(&self.message, payload).unwrap_or_default())
    }

    /// Returns the schema with another type of keys.
    #[must_use]
    pub fn with_key(mut self, key: KeyType) -> Schema {
        let before = self.key_type();
        if key == before {
            return self;
        }
        for ty in [&mut self.state, &mut self.message] {
            let bytes = ty.size().saturating_sub(ty.key_room(before)) + ty.key_room(key);
            if let Type::Struct(Struct { size, .. }) | Type::Enum(Enum { size, .. }) = ty {
                *size = bytes as u32;
            }
        }
        if let Type::Struct(state) = &mut self.state {
            state.name = if key == KeyType::Untyped { STATE.into() } else { format!("{STATE}<{key}>") };
        }
        self
    }
}

impl Type {
    /// Returns the key type of the actors that have this state.
    pub fn key_type(&self) -> KeyType {
        let Type::Struct(state) = self else { return KeyType::Untyped };
        declared(&state.name).filter(|key| self.key_room(*key) <= self.size()).unwrap_or_default()
    }

    /// Returns the offset of the key's text in this state or message, or `None` if there is no text.
    pub fn key_at(&self, key: KeyType) -> Option<usize> {
        self.size().checked_sub(self.key_room(key)).filter(|_| key.is_stored())
    }

    /// Returns whether this is a `Uuid`. Its shape is that of a `Text`, but input must pass [`Uuid::parse`](crate::uuid::Uuid::parse).
    pub fn is_uuid(&self) -> bool {
        matches!(self, Type::Struct(of) if of.is_uuid())
    }

    /// Returns how many bytes of this state or message a key takes.
    fn key_room(&self, key: KeyType) -> usize {
        match self {
            Type::Struct(Struct { align, .. }) | Type::Enum(Enum { align, .. }) => key.room((*align).max(1) as usize),
            _ => key.bytes(),
        }
    }
}

impl Struct {
    pub(super) fn is_uuid(&self) -> bool {
        self.name == crate::uuid::SCHEMA_NAME && self.size as usize == crate::uuid::BYTES
    }
}

/// Returns the name that a layout hash covers. `u64` keys are stored like untyped ones, so declaring them changes no layout.
pub(super) fn hashed_name(name: &str) -> &str {
    if declared(name) == Some(KeyType::U64) { STATE } else { name }
}

fn declared(name: &str) -> Option<KeyType> {
    match name.strip_prefix(STATE)?.strip_prefix('<')?.strip_suffix('>')? {
        "u64" => Some(KeyType::U64),
        "Uuid" => Some(KeyType::Uuid),
        text => {
            text.strip_prefix("Text<")?.strip_suffix('>')?.parse().ok().filter(|bytes| *bytes > 0).map(KeyType::Text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plain::Plain;

    fn untyped() -> Schema {
        Schema {
            name: "account".into(),
            about: String::new(),
            threads_per_actor: 1,
            state: Type::structure(STATE, 8, 8, &[("cents", 0, u64::describe, None)]),
            message: Type::enumeration("Message", 4, 4, &[("Read", &[])]),
            reply: Type::enumeration("Reply", 4, 4, &[("Nothing", &[])]),
        }
    }

    #[test]
    fn a_text_key_follows_the_fields() {
        let schema = untyped().with_key(KeyType::Text(10));
        assert_eq!((schema.key_type(), schema.state.size(), schema.message.size()), (KeyType::Text(10), 24, 16));
        let (key, mut state) = (schema.key_type().parse("ada").unwrap(), [1; 24]);
        key.write(&schema.state, &mut state);
        assert_eq!(&state[7..12], b"\x01ada\0");
        assert_eq!(schema.key_in_state(key.key, &state), key);
        assert_eq!(schema.with_key(KeyType::Untyped), untyped());
    }

    #[test]
    fn only_stored_keys_change_the_layout() {
        let hash = |key| untyped().with_key(key).layout_hash();
        assert_eq!(hash(KeyType::U64), hash(KeyType::Untyped));
        assert_ne!(hash(KeyType::Text(36)), hash(KeyType::Untyped));
        assert_ne!(hash(KeyType::Text(36)), hash(KeyType::Uuid));
    }
}
