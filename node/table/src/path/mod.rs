//! Paths such as `limits.daily` or `history[3]`, resolved to offsets in a row.

mod resolve;
mod syntax;

use ringhold_actor::id::KeyType;
use ringhold_actor::schema::growing::{Handle, Widths, string_at};
use ringhold_actor::schema::{Shape, Type};

pub(crate) use syntax::{Literal, PathSyntax};

use crate::{is_no_actor, u32_at};

/// The columns that a table has beside the fields, as they are for untyped keys.
pub(crate) const OWN_COLUMNS: [(&str, Source, Kind); 6] = [
    ("_key", Source::Key, Kind::Key),
    ("_name", Source::Key, Kind::Name),
    ("_handled", Source::Handled, Kind::Value(Type::U64)),
    ("_faults", Source::Faults, Kind::Value(Type::U32)),
    ("_shard", Source::Key, Kind::Shard),
    ("_form", Source::Key, Kind::Form),
];

/// The location and kind of a value in a row.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    /// The path in its standard spelling, which is the name of its column.
    pub name: String,
    pub source: Source,
    pub place: Place,
    pub kind: Kind,
}

/// A part of a [`Row`](crate::Row).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Key,
    Handled,
    Faults,
    State,
}

/// The meaning of the bytes at the end of a path.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Value(Type),
    /// The row's untyped key, shown as a number.
    Key,
    /// The row's untyped key, shown as a name.
    Name,
    /// Whether the row's untyped key is a name or a number, which is null while it may be either.
    Form,
    /// The text of a `Text` or `Uuid` key, which is null while it is unknown.
    StoredName(KeyType),
    /// The name of a `u64` key, which is always null.
    NoName,
    /// The row's key, shown as its shard.
    Shard,
    /// The key of an `ActorId`.
    ActorKey,
    /// The likely name in that key. Only Arrow has it.
    ActorName,
    /// The type of an `ActorId`.
    ActorType,
    /// The length of a collection.
    Length {
        capacity: u32,
    },
}

/// The location of a value in a state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Place {
    /// The steps that depend on the state's contents, each with the offset of the value that it examines. Offsets refer to the
    /// first slot of each collection on the path.
    steps: Vec<(usize, Step)>,
    offset: usize,
}

/// A condition for the value to exist.
#[derive(Clone, Debug)]
enum Step {
    /// An enum has this tag.
    Variant(u32),
    /// An `ActorId` is set.
    Actor,
    /// A ring or a list has an item at this position, which counts from the end if it is negative.
    Item { slots: Slots, head_at: Option<usize>, position: i64 },
    /// A map or a set has this key, which is the bytes of a value or the text of a `String`.
    Entry { slots: Slots, keys_at: usize, key: Vec<u8>, is_string: bool },
}

/// The layout that all collections share.
#[derive(Clone, Copy, Debug)]
struct Slots {
    len_at: usize,
    capacity: usize,
    value_bytes: usize,
    /// The widths of its buffer, if it grows.
    buffer: Option<Widths>,
}

impl Path {
    /// Extends the path to the value of `Some`. Returns `false`, and changes nothing, unless the path ends at an `Option`.
    pub fn enter_option(&mut self) -> bool {
        let Some(Shape::Option(some)) = self.kind.shape() else { return false };
        let some = some.clone();
        self.place.push(Step::Variant(1));
        self.place.offset += some.offset as usize;
        self.kind = Kind::Value(some.ty);
        true
    }

    /// Returns the place that exists exactly where JSON shows something other than `null` for this path.
    pub fn into_presence(mut self) -> Place {
        if !self.enter_option() && matches!(self.kind, Kind::Value(Type::ActorId)) {
            self.place.push(Step::Actor);
        }
        self.place
    }
}

impl Kind {
    /// Returns the shape of a value in the state, or `None` for the other kinds.
    pub fn shape(&self) -> Option<Shape<'_>> {
        if let Kind::Value(ty) = self { Some(ty.shape()) } else { None }
    }

    /// Returns whether this is a value that [grows](Type::grows).
    pub fn grows(&self) -> bool {
        matches!(self, Kind::Value(ty) if ty.grows())
    }

    pub fn size(&self) -> usize {
        match self {
            Kind::Value(ty) => ty.size(),
            Kind::Key | Kind::Name | Kind::Form | Kind::NoName | Kind::Shard => size_of::<u64>(),
            Kind::StoredName(key) => key.bytes(),
            Kind::ActorKey | Kind::ActorName | Kind::ActorType => Type::ActorId.size(),
            Kind::Length { .. } => size_of::<u32>(),
        }
    }

    /// Describes the kind for an error message, as the words after "is".
    pub fn describe(&self) -> String {
        match self {
            Kind::Value(Type::Bool) => "a bool".into(),
            Kind::Value(Type::ActorId) => "an actor id, a timer or an asker".into(),
            Kind::Value(ty) if matches!(ty.shape(), Shape::Text(_) | Shape::String) => "text".into(),
            Kind::Value(ty @ (Type::Struct(_) | Type::Enum(_) | Type::Array(..))) => format!("of type {}", ty.name()),
            Kind::Value(number) => format!("a number ({})", number.name()),
            Kind::Key | Kind::ActorKey => "a key".into(),
            Kind::Name | Kind::Form | Kind::ActorName | Kind::StoredName(_) | Kind::NoName => "text".into(),
            Kind::ActorType => "an actor type".into(),
            Kind::Shard | Kind::Length { .. } => "a number".into(),
        }
    }
}

impl Place {
    /// Returns the offset, if it is the same in every state.
    pub fn fixed(&self) -> Option<usize> {
        self.steps.is_empty().then_some(self.offset)
    }

    /// Returns the offset in this state, or `None` if the state does not have the value.
    #[inline]
    pub fn locate(&self, state: &[u8]) -> Option<usize> {
        let mut shift = 0;
        for (at, step) in &self.steps {
            shift += step.shift(&state[shift + at..])?;
        }
        Some(shift + self.offset)
    }

    fn push(&mut self, step: Step) {
        self.steps.push((self.offset, step));
    }
}

impl Step {
    /// Returns how many bytes the wanted slot is from the first, or `None` if the condition does not hold for this value.
    #[inline]
    fn shift(&self, value: &[u8]) -> Option<usize> {
        match self {
            Step::Variant(tag) => (u32_at(value, 0) == *tag).then_some(0),
            Step::Actor => (!is_no_actor(value, 0)).then_some(0),
            Step::Item { slots, head_at, position } => {
                let len = slots.len(value);
                let position = usize::try_from(if *position < 0 { len as i64 + position } else { *position }).ok()?;
                let slot = (head_at.map_or(0, |at| u32_at(value, at)) as usize + position) % slots.capacity;
                (position < len).then(|| slots.buffers_at(value).1 + slot * slots.value_bytes)
            }
            Step::Entry { slots, keys_at, key, is_string } => {
                let (buffer_at, values_at) = slots.buffers_at(value);
                let keys = &value[buffer_at + keys_at..];
                let has_key = |slot: &usize| match is_string {
                    true => string_at(&keys[slot * Handle::BYTES..]) == key,
                    false => keys[slot * key.len()..].starts_with(key),
                };
                (0..slots.len(value)).find(has_key).map(|slot| values_at + slot * slots.value_bytes)
            }
        }
    }
}

impl Slots {
    /// Returns how far the first and the last column of a growing collection are from its handle.
    #[inline]
    fn buffers_at(&self, collection: &[u8]) -> (usize, usize) {
        let Some(widths) = self.buffer else { return (0, 0) };
        let Handle { at, room, .. } = Handle::read(collection);
        (at as usize, at as usize + widths.column_at(usize::from(widths.1 != 0), room as usize))
    }

    fn len(&self, collection: &[u8]) -> usize {
        self.capacity.min(u32_at(collection, self.len_at) as usize)
    }
}
