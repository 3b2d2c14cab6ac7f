//! Compiles a type into the steps that pack and unpack its values.

use serde::{Deserialize, Serialize};

use crate::schema::growing::Widths;
use crate::schema::{Collection, Field, Shape, Type};

/// The bytes of an `ActorId` before its padding.
const ID_BYTES: usize = 12;

/// One part of a value. Offsets count from the start of the state, or of the enclosing item.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Adjacent scalars.
    Scalars {
        kind: Scalars,
        at: usize,
        bytes: usize,
    },
    Text {
        at: usize,
        capacity: usize,
    },
    Array {
        items: Items,
        count: usize,
    },
    Collection {
        head_at: Option<usize>,
        len_at: usize,
        capacity: usize,
        columns: Box<[Items]>,
    },
    Growing(Growing),
    Enum {
        at: usize,
        variants: Box<[Vec<Step>]>,
    },
}

/// A handle, and the columns of its buffer. Their offsets count from the start of each column.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Growing {
    pub at: usize,
    pub kind: Contents,
    pub widths: Widths,
    pub columns: Box<[Items]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contents {
    Text,
    List,
    /// A dict or a set.
    Keyed,
}

impl Growing {
    #[inline(always)]
    pub fn is_keyed(&self) -> bool {
        self.kind == Contents::Keyed
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scalars {
    /// Any bytes are valid.
    Integers,
    Bools,
    F32s,
    F64s,
}

/// The items of an array.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Items {
    pub at: usize,
    pub item_bytes: usize,
    pub steps: Vec<Step>,
    /// Set if an item is nothing but scalars of one kind, so that many items are copied at once.
    pub dense: Option<Scalars>,
    /// Whether an item contains handles.
    pub grows: bool,
}

pub fn of_value(ty: &Type) -> Vec<Step> {
    let mut steps = Vec::new();
    add(ty, 0, &mut steps);
    steps
}

pub fn of_state(state: &Type) -> Vec<Step> {
    let key = state.key_type();
    let mut steps = Vec::from_iter(state.key_at(key).map(|at| Step::Text { at, capacity: key.bytes() }));
    add(state, 0, &mut steps);
    steps
}

pub fn of_fields(fields: &[Field]) -> Vec<Step> {
    let mut steps = Vec::new();
    add_fields(fields, 0, &mut steps);
    steps
}

/// Returns the packed size of the value that zero bytes encode.
pub fn empty_bytes(steps: &[Step]) -> usize {
    let of = |step: &Step| match step {
        Step::Scalars { bytes, .. } => *bytes,
        Step::Text { .. } | Step::Growing(_) => 1,
        Step::Array { items, count } => count * empty_bytes(&items.steps),
        Step::Collection { head_at, .. } => 1 + usize::from(head_at.is_some()),
        Step::Enum { variants, .. } => 1 + variants.first().map_or(0, |first| empty_bytes(first)),
    };
    steps.iter().map(of).sum()
}

fn add(ty: &Type, at: usize, steps: &mut Vec<Step>) {
    match (ty, ty.shape()) {
        (_, Shape::Text(capacity)) => steps.push(Step::Text { at, capacity }),
        (_, Shape::String) => {
            let columns = Box::new([items(&Type::U8, 0)]);
            steps.push(Step::Growing(Growing { at, kind: Contents::Text, widths: Widths::TEXT, columns }));
        }
        (_, Shape::Ring(of) | Shape::Map(of) | Shape::Set(of)) => steps.push(collection(&of, at)),
        (Type::Struct(of), _) => add_fields(&of.fields, at, steps),
        (Type::Enum(of), _) => {
            let fields = |fields: &[Field]| {
                let mut steps = Vec::new();
                add_fields(fields, at, &mut steps);
                steps
            };
            steps
                .push(Step::Enum { at, variants: of.variants.iter().map(|variant| fields(&variant.fields)).collect() });
        }
        (Type::Array(item, count), _) => match items(item, at) {
            Items { dense: Some(kind), .. } => add_scalars(kind, at, ty.size(), steps),
            items => steps.push(Step::Array { items, count: *count as usize }),
        },
        (Type::ActorId, _) => add_scalars(Scalars::Integers, at, ID_BYTES, steps),
        (Type::Bool, _) => add_scalars(Scalars::Bools, at, ty.size(), steps),
        (Type::F32, _) => add_scalars(Scalars::F32s, at, ty.size(), steps),
        (Type::F64, _) => add_scalars(Scalars::F64s, at, ty.size(), steps),
        (Type::U8 | Type::U16 | Type::U32 | Type::U64 | Type::I8 | Type::I16 | Type::I32 | Type::I64, _) => {
            add_scalars(Scalars::Integers, at, ty.size(), steps);
        }
    }
}

fn add_fields(fields: &[Field], at: usize, steps: &mut Vec<Step>) {
    for field in fields {
        add(&field.ty, at + field.offset as usize, steps);
    }
}

fn add_scalars(kind: Scalars, at: usize, bytes: usize, steps: &mut Vec<Step>) {
    match steps.last_mut() {
        Some(Step::Scalars { kind: last, at: from, bytes: run }) if *last == kind && *from + *run == at => {
            *run += bytes
        }
        _ => steps.push(Step::Scalars { kind, at, bytes }),
    }
}

fn collection(of: &Collection, at: usize) -> Step {
    if of.grows() {
        let kind = if of.is_keyed() { Contents::Keyed } else { Contents::List };
        let columns = of.columns.iter().map(|(_, item)| items(item, 0)).collect();
        return Step::Growing(Growing { at, kind, widths: of.widths(), columns });
    }
    Step::Collection {
        head_at: of.head_at.map(|head_at| at + head_at),
        len_at: at + of.len_at,
        capacity: of.capacity,
        columns: of.columns.iter().map(|(start, item)| items(item, at + start)).collect(),
    }
}

fn items(item: &Type, at: usize) -> Items {
    let steps = of_value(item);
    let dense = match steps[..] {
        [Step::Scalars { kind, at: 0, bytes }] if bytes == item.size() => Some(kind),
        _ => None,
    };
    Items { at, item_bytes: item.size(), steps, dense, grows: item.grows() }
}

/// Returns the slots of `len` items from `head` on: those up to the end of the array, and those from its start.
#[inline(always)]
pub fn slots(head: usize, len: usize, capacity: usize) -> [std::ops::Range<usize>; 2] {
    [head..capacity.min(head + len), 0..(head + len).saturating_sub(capacity)]
}
