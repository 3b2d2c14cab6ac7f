//! Where the references are in a type. Only locals hold any, directly or in a tuple, an `Option`, a `Result` or an array of those.

use ringhold_compiler::ir::{Module, Ty};

/// Returns the types directly inside a type that may contain references. An enum's are those of all its variants.
pub fn parts<'m>(module: &'m Module, ty: &'m Ty) -> Vec<&'m Ty> {
    match ty {
        Ty::Array(inner, _) | Ty::Ref(inner, _) => vec![inner],
        Ty::Struct(id) if module.structs[*id].made.is_some() => {
            module.structs[*id].fields.iter().map(|field| &field.ty).collect()
        }
        Ty::Enum(id) if module.enums[*id].made.is_some() => {
            module.enums[*id].variants.iter().flat_map(|variant| &variant.fields).map(|field| &field.ty).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the number of references in a type.
pub fn regions(module: &Module, ty: &Ty) -> usize {
    usize::from(matches!(ty, Ty::Ref(..)))
        + parts(module, ty).into_iter().map(|part| regions(module, part)).sum::<usize>()
}

/// Returns the number of references in the fields of a type that precede this one.
pub fn regions_before(module: &Module, ty: &Ty, field: usize) -> usize {
    parts(module, ty).into_iter().take(field).map(|part| regions(module, part)).sum()
}

/// Returns the position of a variant's field among the fields of all variants.
pub fn position(module: &Module, id: usize, variant: usize, field: usize) -> usize {
    module.enums[id].variants[..variant].iter().map(|variant| variant.fields.len()).sum::<usize>() + field
}

/// Returns whether reading a value moves it, because it holds a `&mut`.
pub fn moves(module: &Module, ty: &Ty) -> bool {
    match ty {
        Ty::Ref(_, is_mutable) => *is_mutable,
        ty => parts(module, ty).into_iter().any(|part| moves(module, part)),
    }
}
