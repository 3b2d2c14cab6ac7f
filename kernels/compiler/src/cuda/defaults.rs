//! The statements that give a new actor's state its defaults. They write to `state`, which points to zeros.

use crate::ir::{Module, Ty};
use crate::layout;

pub fn statements(module: &Module) -> Vec<String> {
    let mut lines = Vec::new();
    initial(module, &Ty::Struct(module.state), "state", &mut lines);
    lines
}

/// `at` is the code for the value's address.
fn initial(module: &Module, ty: &Ty, at: &str, lines: &mut Vec<String>) {
    let offsets = match ty {
        _ if !layout::has_defaults(module, ty) => return,
        Ty::Array(item, length) => {
            return repeat(at, (*length as usize, size(module, item)), lines, |at, lines| {
                initial(module, item, at, lines)
            });
        }
        Ty::Struct(id) => layout::struct_fields(module, *id).offsets,
        Ty::Enum(id) => layout::variant_fields(module, *id, 0).offsets,
        _ => unreachable!("no other type has defaults"),
    };
    for (field, offset) in layout::initial_fields(module, ty).iter().zip(offsets) {
        let at = format!("{at} + {offset}u");
        match &field.default {
            Some(default) => value(module, &field.ty, default, &at, lines),
            None => initial(module, &field.ty, &at, lines),
        }
    }
}

/// Writes a value whose `bytes` may lack the zeros at their end. An array of equal items becomes a loop.
fn value(module: &Module, ty: &Ty, bytes: &[u8], at: &str, lines: &mut Vec<String>) {
    let part = |offset: usize, ty: &Ty| {
        let part = &bytes[offset.min(bytes.len())..(offset + size(module, ty)).min(bytes.len())];
        &part[..part.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
    };
    match ty {
        _ if bytes.is_empty() => {}
        Ty::Array(item, length)
            if (1..*length as usize).all(|index| part(index * size(module, item), item) == part(0, item)) =>
        {
            repeat(at, (*length as usize, size(module, item)), lines, |at, lines| {
                value(module, item, part(0, item), at, lines)
            });
        }
        Ty::Struct(id) => {
            for (field, offset) in module.structs[*id].fields.iter().zip(layout::struct_fields(module, *id).offsets) {
                value(module, &field.ty, part(offset as usize, &field.ty), &format!("{at} + {offset}u"), lines);
            }
        }
        _ => {
            let width = layout::of(module, ty).align as usize;
            for (index, word) in bytes.chunks(width).enumerate() {
                let word = word.iter().rev().fold(0u64, |word, byte| word << 8 | u64::from(*byte));
                if word != 0 {
                    lines.push(format!("rh::put<{width}>({at} + {}u, {word}ull);", index * width));
                }
            }
        }
    }
}

fn repeat(
    at: &str,
    (length, stride): (usize, usize),
    lines: &mut Vec<String>,
    body: impl FnOnce(&str, &mut Vec<String>),
) {
    let index = format!("i{}", lines.len());
    lines.push(format!("for (rh::u32 {index} = 0; {index} < {length}u; {index}++) {{"));
    body(&format!("{at} + {index} * {stride}u"), lines);
    lines.push("}".into());
}

fn size(module: &Module, ty: &Ty) -> usize {
    layout::of(module, ty).size as usize
}
