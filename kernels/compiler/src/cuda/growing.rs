//! The additional declarations of a module that uses types that grow: its handles, and the functions that `walk.cuh` calls.

use super::names;
use crate::ir::{BuiltinType, Field, Module, Ty};
use crate::layout;
use crate::native::line;

/// Declares a struct, if it is the handle of a buffer.
pub fn handle(module: &Module, id: usize) -> Option<String> {
    let contents = match layout::growing(module, &Ty::Struct(id))? {
        BuiltinType::String => "text",
        BuiltinType::List => "list",
        _ => "keyed",
    };
    let definition = &module.structs[id];
    let item = |field: &'_ Field| if let Ty::Array(item, _) = &field.ty { Some((**item).clone()) } else { None };
    let columns: Vec<Ty> = definition.fields.iter().filter_map(item).collect();
    let items: Vec<String> = columns.iter().map(|item| names::ty(module, item)).collect();
    let name = names::named_type(&definition.ident);
    let mut text = format!("struct {name} : rh::Buffer<rh::Contents::{contents}, {}> {{}};\n", items.join(", "));
    let [in_keys, in_values] = [0, 1].map(|at| columns.get(at).is_some_and(|item| layout::has_askers(module, item)));
    if in_keys || in_values {
        text += &format!(
            "template <class F> RH_FN void each_asker(const {name}& from, const F& see) {{
    rh::each_asker_in<{in_keys}, {in_values}>(from, see);
}}
"
        );
    }
    Some(text)
}

/// Defines `walk` for a struct or an enum, if the module needs it.
pub fn walk(module: &Module, ty: &Ty) -> String {
    if module.grows_at.is_none() || layout::growing(module, ty).is_some() {
        return String::new();
    }
    let name = names::ty(module, ty);
    let function =
        |head: &str, body: &str| format!("template <class W> RH_FN {head}(W& walker, {name}& value) {{\n{body}}}\n");
    match *ty {
        Ty::Struct(id) => function("void walk", &walk_struct(module, id)),
        Ty::Enum(id) => {
            let variants = &module.enums[id].variants;
            let cases =
                variants.iter().enumerate().filter(|(_, variant)| !variant.fields.is_empty()).map(|(tag, variant)| {
                    let fields =
                        walk_fields(&variant.fields, "        ", &format!("{}.", names::variant(&variant.ident)));
                    format!("    if (value.tag == {tag}u) {{\n{fields}    }}\n")
                });
            let end = variants.len();
            let fields = format!("{}    return value.tag < {end}u;\n", cases.collect::<String>());
            let whole = format!("    walker.number(value.tag, value.tag, {end}u);\n    walk_fields(walker, value);\n");
            function("bool walk_fields", &fields) + &function("void walk", &whole)
        }
        _ => unreachable!("only structs and enums are declared"),
    }
}

fn walk_struct(module: &Module, id: usize) -> String {
    let definition = &module.structs[id];
    let call = match definition.made {
        Some(BuiltinType::Text(_) | BuiltinType::Uuid) => "walker.text(value.m_bytes.v, value.size)",
        Some(BuiltinType::Ring(_)) => "rh::walk_ring(walker, value.m_head, value.m_len, value.m_items)",
        Some(BuiltinType::Map(_)) => "rh::walk_map(walker, value.m_len, value.m_keys, value.m_values)",
        Some(BuiltinType::Set(_)) => "rh::walk_map(walker, value.m_len, value.m_keys)",
        _ => return walk_fields(&definition.fields, "    ", ""),
    };
    format!("    {call};\n")
}

/// A walker is a class of `rh`, so the calls find the functions of both namespaces.
fn walk_fields(fields: &[Field], indent: &str, member: &str) -> String {
    fields
        .iter()
        .map(|field| format!("{indent}walk(walker, value.{member}{});\n", names::field(&field.ident)))
        .collect()
}

/// Tells the kernel which of the state, the message and the reply grow.
pub fn marks(module: &Module) -> String {
    let all = [Ty::Struct(module.state), Ty::Enum(module.message), Ty::Enum(module.reply)];
    all.iter().filter(|ty| layout::grows(module, ty)).map(|ty| mark(module, &names::ty(module, ty))).collect()
}

fn mark(module: &Module, name: &str) -> String {
    let namespace = names::namespace(&module.ident);
    format!("template <> struct rh::Grows<{namespace}::{name}> {{ static constexpr bool value = true; }};\n")
}

/// Returns the additional members of `Actor`, and the text that follows its namespace. `initial` is given if the state grows.
pub fn actor(module: &Module, initial: Option<&[u8]>) -> (String, String) {
    if module.grows_at.is_none() {
        return Default::default();
    }
    let line = module.reported_line(line(module.functions[module.handle].ident.span()));
    let mut members = format!("\n    static constexpr rh::u32 line = {line}u;");
    if let Some(initial) = initial {
        members += &format!("\n    static constexpr rh::u32 initial_bytes = {}u;", initial.len());
        members += "\n    RH_FN_MEMBER void write_initial(rh::u64* zeros) {\n        (void)zeros;";
        let words =
            initial.chunks(8).map(|word| word.iter().rev().fold(0u64, |word, byte| word << 8 | u64::from(*byte)));
        for (at, word) in words.enumerate().filter(|(_, word)| *word != 0) {
            members += &format!("\n        zeros[{at}] = {word:#x}ull;");
        }
        members += "\n    }";
    }
    (members, mark(module, "Actor"))
}
