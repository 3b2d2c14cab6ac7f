//! Replies or events as the rows of a table: the column `_kind`, and a column for each field, which is null in replies without it.

use std::sync::Arc;

use ringhold_actor::id::{Form, Key, KeyType, UntypedKey};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Enum, Field, HELD, Out, Struct, Type, Variant};
use ringhold_actor::time::Timestamp;
use ringhold_client::client::{Event, Rows, Selection, Untyped};
use ringhold_table::Row;

const TAG_BYTES: usize = size_of::<u32>();
/// The offsets of an event's id and time in the state, and where they end.
const ID_AT: usize = TAG_BYTES;
const TIME_AT: usize = ID_AT + size_of::<i64>();
const EVENT_BYTES: usize = TIME_AT + size_of::<i64>();

/// Describes a table's state type that has these columns, and how to copy a reply into it.
pub struct Flat {
    selection: Arc<Selection>,
    state: Type,
    /// The fields of each variant.
    transfers: Vec<Vec<Transfer>>,
}

/// The offsets of a field in a reply and in the state.
struct Transfer {
    from: usize,
    to: usize,
    size: usize,
    /// The field's type, if that grows.
    growing: Option<Type>,
    /// Whether the column is an `Option` around the field.
    is_wrapped: bool,
}

impl Flat {
    pub fn new(variants: &[Variant]) -> Result<Flat, ringhold_table::Error> {
        Flat::with(Vec::new(), TAG_BYTES, variants, None)
    }

    /// Like [`Flat::new`], after the columns `_key`, `_name`, `_id` and `_time`.
    pub fn of_events(variants: &[Variant], key: KeyType) -> Result<Flat, ringhold_table::Error> {
        let id = Field::new("_id", ID_AT as u32, Type::I64);
        let time = Field::new("_time", TIME_AT as u32, Timestamp::describe());
        Flat::with(vec![id, time], EVENT_BYTES, variants, Some(key))
    }

    /// Variants share the column of a field with the same name and type. If the types differ, the columns are `Variant_field`.
    fn with(
        mut columns: Vec<Field>,
        mut state_bytes: usize,
        variants: &[Variant],
        key: Option<KeyType>,
    ) -> Result<Flat, ringhold_table::Error> {
        let bare = variants.iter().map(|variant| Variant { name: variant.name.clone(), fields: Vec::new() });
        let kind = Enum { name: "Kind".into(), size: TAG_BYTES as u32, align: 1, variants: bare.collect() };
        columns.push(Field::new("_kind", 0, Type::Enum(kind)));
        let mut transfers = Vec::new();
        for variant in variants {
            let mut of_variant = Vec::new();
            for field in &variant.fields {
                let mut all = variants.iter().flat_map(|other| &other.fields);
                let is_ambiguous = all.any(|other| other.name == field.name && other.ty != field.ty);
                let mut name =
                    if is_ambiguous { format!("{}_{}", variant.name, field.name) } else { field.name.clone() };
                let is_wrapped = !field.ty.is_option();
                let ty = if is_wrapped { optional(&field.ty) } else { field.ty.clone() };
                while columns.iter().any(|column| column.name == name && column.ty != ty) {
                    name.push('_');
                }
                let to = match columns.iter().position(|column| column.name == name) {
                    Some(shared) => columns[shared].offset as usize,
                    None => {
                        let offset = state_bytes;
                        state_bytes += ty.size();
                        columns.push(Field::new(name, offset as u32, ty));
                        offset
                    }
                };
                let growing = field.ty.grows().then(|| field.ty.clone());
                of_variant.push(Transfer {
                    from: field.offset as usize,
                    to,
                    size: field.ty.size(),
                    growing,
                    is_wrapped,
                });
            }
            transfers.push(of_variant);
        }
        // A state's name declares the type of its key, whose text follows the fields.
        let name = key.map_or("Reply".into(), |key| format!("State<{key}>"));
        let size = (state_bytes + key.map_or(0, KeyType::bytes)) as u32;
        let state = Type::Struct(Struct { name, size, align: 1, fields: columns });
        let selection = Selection::parse(Some(if key.is_some() { "_key, _name, *" } else { "*" }), &state)?;
        Ok(Flat { selection: Arc::new(selection), state, transfers })
    }

    /// Packs replies, each with its tag. A row without a reply is null in every column.
    pub fn rows<'a>(&self, replies: impl Iterator<Item = Option<(usize, &'a [u8])>>) -> Rows {
        self.pack(replies, |reply, state| {
            match reply {
                Some((tag, reply)) => self.copy(tag, reply, state),
                None => state[..TAG_BYTES].fill(u8::MAX),
            }
            UntypedKey { key: Key(0), form: Form::Unknown }
        })
    }

    /// Packs events, each with the tag and the bytes of its value.
    pub fn event_rows<'a>(&self, events: impl Iterator<Item = (&'a Event<'a, Untyped>, usize, &'a [u8])>) -> Rows {
        self.pack(events, |(event, tag, value), state| {
            self.copy(tag, value, state);
            state[ID_AT..TIME_AT].copy_from_slice(&event.id().to_le_bytes());
            state[TIME_AT..EVENT_BYTES].copy_from_slice(&event.time().as_micros().to_le_bytes());
            let key = event.key();
            key.write(&self.state, state);
            key.untyped()
        })
    }

    /// Packs a row for each item. `fill` writes the item into a state of zeros, and returns its key.
    fn pack<T>(&self, items: impl Iterator<Item = T>, fill: impl Fn(T, &mut Vec<u8>) -> UntypedKey) -> Rows {
        let (mut state, mut rows) = (Vec::new(), Rows::empty(self.selection.clone()));
        for item in items {
            state.clear();
            state.resize(self.state.size(), 0);
            let UntypedKey { key, form } = fill(item, &mut state);
            rows.push(&Row { key, handled: form.join(0), faults: 0, state: &state });
        }
        rows
    }

    fn copy(&self, tag: usize, reply: &[u8], state: &mut Vec<u8>) {
        state[..TAG_BYTES].copy_from_slice(&(tag as u32).to_le_bytes());
        for &Transfer { from, to, size, ref growing, is_wrapped } in &self.transfers[tag] {
            state[to] = u8::from(is_wrapped);
            let to = if is_wrapped { to + TAG_BYTES } else { to };
            match growing {
                Some(ty) => Out::unlimited(state, to).put_copy(ty, &reply[from..]),
                None => state[to..][..size].copy_from_slice(&reply[from..][..size]),
            }
        }
    }
}

/// Returns an `Option` of the type, without padding.
fn optional(ty: &Type) -> Type {
    let held = Field::new(HELD, TAG_BYTES as u32, ty.clone());
    let variants =
        vec![Variant { name: "None".into(), fields: Vec::new() }, Variant { name: "Some".into(), fields: vec![held] }];
    Type::Enum(Enum {
        name: format!("Option<{}>", ty.name()),
        size: (TAG_BYTES + ty.size()) as u32,
        align: 1,
        variants,
    })
}
