//! Replies as the rows of a table: the column `_kind`, and a column for each field, which is null in replies without it.

use std::sync::Arc;

use ringhold_actor::id::Key;
use ringhold_actor::schema::{Enum, Field, HELD, Struct, Type, Variant};
use ringhold_client::client::{Rows, Selection};
use ringhold_table::Row;

const TAG_BYTES: usize = size_of::<u32>();

/// Describes a table's state type that has these columns, and how to copy a reply into it.
pub struct Flat {
    selection: Arc<Selection>,
    state_bytes: usize,
    /// The fields of each variant.
    transfers: Vec<Vec<Transfer>>,
}

/// The offsets of a field in a reply and in the state.
struct Transfer {
    from: usize,
    to: usize,
    size: usize,
    /// Whether the column is an `Option` around the field.
    is_wrapped: bool,
}

impl Flat {
    /// Variants share the column of a field with the same name and type. If the types differ, the columns are `Variant_field`.
    pub fn new(variants: &[Variant]) -> Result<Flat, ringhold_table::Error> {
        let bare = variants.iter().map(|variant| Variant { name: variant.name.clone(), fields: Vec::new() });
        let kind = Enum { name: "Kind".into(), size: TAG_BYTES as u32, align: 1, variants: bare.collect() };
        let mut columns = vec![Field { name: "_kind".into(), offset: 0, ty: Type::Enum(kind) }];
        let (mut state_bytes, mut transfers) = (TAG_BYTES, Vec::new());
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
                        columns.push(Field { name, offset: offset as u32, ty });
                        offset
                    }
                };
                of_variant.push(Transfer { from: field.offset as usize, to, size: field.ty.size(), is_wrapped });
            }
            transfers.push(of_variant);
        }
        let state = Type::Struct(Struct { name: "Reply".into(), size: state_bytes as u32, align: 1, fields: columns });
        Ok(Flat { selection: Arc::new(Selection::parse(Some("*"), &state)?), state_bytes, transfers })
    }

    /// Packs replies, each with its tag. A row without a reply is null in every column.
    pub fn rows<'a>(&self, replies: impl Iterator<Item = Option<(usize, &'a [u8])>>) -> Rows {
        let (mut state, mut packed) = (vec![0; self.state_bytes], Vec::new());
        for reply in replies {
            state.fill(0);
            state[..TAG_BYTES].copy_from_slice(&reply.map_or(u32::MAX, |(tag, _)| tag as u32).to_le_bytes());
            if let Some((tag, reply)) = reply {
                for &Transfer { from, to, size, is_wrapped } in &self.transfers[tag] {
                    state[to] = u8::from(is_wrapped);
                    let to = if is_wrapped { to + TAG_BYTES } else { to };
                    state[to..][..size].copy_from_slice(&reply[from..][..size]);
                }
            }
            self.selection.pack(&Row { key: Key(0), handled: 0, faults: 0, state: &state }, &mut packed);
        }
        Rows::new(self.selection.clone(), packed).expect("whole rows were packed")
    }
}

/// Returns an `Option` of the type, without padding.
fn optional(ty: &Type) -> Type {
    let held = Field { name: HELD.into(), offset: TAG_BYTES as u32, ty: ty.clone() };
    let variants =
        vec![Variant { name: "None".into(), fields: Vec::new() }, Variant { name: "Some".into(), fields: vec![held] }];
    Type::Enum(Enum {
        name: format!("Option<{}>", ty.name()),
        size: (TAG_BYTES + ty.size()) as u32,
        align: 1,
        variants,
    })
}
