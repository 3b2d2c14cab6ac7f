//! Errors for constructs outside the subset, with suggested replacements.

use proc_macro2::TokenStream;
use syn::visit::Visit;
use syn::{Attribute, Expr, Ident, Item, ItemMod, Pat, Path};

use super::errors::{Errors, sketch};
use super::sequences::Sequence;

/// Reports every attribute of the module that is not kept.
pub fn attributes(module: &ItemMod, errors: &Errors) {
    Attributes { errors, in_body: false }.visit_item_mod(module);
}

/// Whether it is documentation or a lint level.
pub fn is_kept(attr: &Attribute) -> bool {
    is_lint_level(attr) || attr.path().is_ident("doc")
}

fn is_lint_level(attr: &Attribute) -> bool {
    ["allow", "expect", "warn", "deny", "forbid"].iter().any(|name| attr.path().is_ident(name))
}

struct Attributes<'e> {
    errors: &'e Errors,
    in_body: bool,
}

impl<'s> Visit<'s> for Attributes<'_> {
    fn visit_block(&mut self, block: &'s syn::Block) {
        let around = std::mem::replace(&mut self.in_body, true);
        syn::visit::visit_block(self, block);
        self.in_body = around;
    }

    fn visit_field(&mut self, field: &'s syn::Field) {
        for attr in field.attrs.iter().filter(|attr| !attr.path().is_ident("default")) {
            self.visit_attribute(attr);
        }
        if let Some((_, value)) = &field.default {
            self.errors.at(value, format!("write the default before the field: `#[default({})]`", sketch(value)));
        }
        self.visit_type(&field.ty);
    }

    fn visit_attribute(&mut self, attr: &'s Attribute) {
        if self.in_body && is_lint_level(attr) {
            return self.errors.at(attr, "lint attributes are not supported inside a function: put them above it");
        }
        if is_kept(attr) {
            return;
        }
        let path = attr.path();
        let name = sketch(path);
        self.errors.at(
            attr,
            match name.as_str() {
                "derive" => "`derive` is not supported: remove it; Ringhold derives Clone, Copy, Debug and PartialEq automatically".to_owned(),
                "default" => "only a field can have a default: remove this. An enum starts as its first variant".to_owned(),
                "repr" => "`repr` is not supported: remove it; Ringhold gives every type the C layout".to_owned(),
                "cfg" | "cfg_attr" => {
                    "conditional compilation is not supported inside an actor: remove this attribute, or put it above `#[ringhold::actor]`".to_owned()
                }
                "test" => "tests are not supported inside an actor: move them out of its module".to_owned(),
                "inline" | "cold" => format!("`{name}` is not supported: remove it; each target's compiler makes this decision"),
                _ => format!("`{name}` is not supported in an actor: remove it"),
            },
        );
    }
}

/// Reports an item that an actor's module may not contain.
pub fn item(item: &Item, errors: &Errors) {
    let say = |tokens: &dyn quote::ToTokens, message: &str| errors.at(&tokens.to_token_stream(), message);
    match item {
        Item::Mod(item) => say(
            &item.ident,
            "nested modules are only supported for former versions (`pub mod v1`): move the items into the actor's module, or out of it",
        ),
        Item::Static(item) => {
            say(&item.static_token, "statics are not supported: write a `const`, or a field of `State`")
        }
        Item::Type(item) => say(&item.type_token, "type aliases are not supported: write the type itself"),
        Item::Trait(item) => {
            say(&item.trait_token, "traits are not supported: write the methods in `impl Type { .. }`")
        }
        Item::TraitAlias(item) => say(&item.trait_token, "traits are not supported"),
        Item::Union(item) => {
            say(&item.union_token, "unions are not supported: write an enum whose variants have the fields")
        }
        Item::ExternCrate(item) => say(&item.extern_token, "`extern crate` is not supported: remove it"),
        Item::ForeignMod(item) => say(&item.abi, "`extern` blocks are not supported: remove this one"),
        Item::Macro(item) if item.mac.path.is_ident("macro_rules") => {
            say(&item.mac.path, "macros are not supported: write a function, or the code itself");
        }
        Item::Macro(item) => say(&item.mac.path, "macros are not supported: write the items themselves"),
        other => {
            say(other, "unsupported item: an actor can contain structs, enums, consts, functions and `impl` blocks")
        }
    }
}

/// Explains why a type of this name is unavailable, and suggests a replacement.
pub fn type_name(name: &str) -> Option<&'static str> {
    Some(match name {
        "usize" => "`usize` differs between devices: write `u32` or `u64`; an index may have any integer type",
        "isize" => "`isize` differs between devices: write `i32` or `i64`; an index may have any integer type",
        "u128" => "128-bit integers are not supported: write `u64`, or a struct of two",
        "i128" => "128-bit integers are not supported: write `i64`, or a struct of two",
        "char" => "`char` is not supported: store the number of the character as a `u32`, or bytes as `u8`",
        "str" | "String" | "OsString" | "CString" => {
            "this type is not supported: write `Text<32>`, for text of up to 32 bytes, or in a source file `String`"
        }
        "Vec" | "VecDeque" | "BinaryHeap" | "LinkedList" => {
            "this type is not supported: write `Ring<u32, 16>`, a queue of up to 16 items, an array such as `[u32; 16]`, or in a \
             source file `List<u32>`"
        }
        "HashSet" | "BTreeSet" => {
            "this type is not supported: write `Set<u64, 16>`, for up to 16 items, or in a source file `Set<u64>`"
        }
        "NaiveDate" => "write the built-in `Date`, without a path or an import",
        "HashMap" | "BTreeMap" => {
            "this type is not supported: write `Map<u64, u32, 16>`, for up to 16 entries, or in a source file `Dict<u64, u32>`"
        }
        "Box" | "Rc" | "Arc" | "Cow" | "Cell" | "RefCell" | "Mutex" | "RwLock" => {
            "smart pointers and cells are not supported: write the type itself"
        }
        "Duration" | "Instant" | "SystemTime" | "DateTime" => {
            "write the built-in `Timestamp` or `Duration`, without a path or an import"
        }
        "Key" => "write the key as a `u64`",
        "TypeId" => "write the type's id as a `u32`",
        "Range" => "write two fields, `from` and `to`",
        _ => return None,
    })
}

/// Suggests a replacement for a type, a function or a crate from outside the module.
pub fn outside(name: &str) -> Option<&'static str> {
    Some(match name {
        "Instant" | "SystemTime" | "Utc" => {
            "the system clock is not available on a device: write `ctx.now_us()`, the time in microseconds"
        }
        "rand" | "fastrand" | "random" | "thread_rng" => {
            "write `ctx.random()`, a `u64` that is the same if the message runs again"
        }
        "cmp" => "write the method or the operator: `a.min(b)`, `a.max(b)`, `a < b`",
        "swap" | "replace" | "take" => {
            "all values are `Copy` here: keep the old one in a `let`, and assign the new one"
        }
        "sleep" => "a handler cannot wait: write `ctx.send_after(microseconds, ctx.id(), message)`",
        _ => return type_name(name),
    })
}

/// Explains why a reference to this type is not allowed as a value's type.
pub fn reference_type(to: &syn::Type) -> &'static str {
    match to {
        syn::Type::Path(path) if path.path.is_ident("str") => type_name("str").unwrap_or_default(),
        syn::Type::Slice(_) => type_form(to),
        _ => {
            "references are only supported in parameters, results and `let`: store the value itself, an index, or an `ActorId`"
        }
    }
}

/// Explains why types of this form are not allowed.
pub fn type_form(ty: &syn::Type) -> &'static str {
    match ty {
        syn::Type::Slice(_) => "slices are not supported: write a fixed array such as `[u32; 16]`",
        syn::Type::Tuple(_) => "`()` is not supported as a value here: remove it",
        syn::Type::Ptr(_) => "raw pointers are not supported: store the value itself, or an `ActorId`",
        syn::Type::FnPtr(_) => "function types are not supported: write an enum and a `match`",
        syn::Type::ImplTrait(_) | syn::Type::TraitObject(_) => "traits are not supported: write the type itself",
        syn::Type::Never(_) => "the type `!` is not supported: remove the return type",
        syn::Type::Infer(_) => "`_` is not supported in a type: write the full type, or remove the annotation",
        syn::Type::Macro(_) => "macros are not supported: write the type itself",
        _ => "unsupported type: use numbers, `bool`, `ActorId`, arrays, and this module's structs and enums",
    }
}

/// Reports a macro call, and suggests a replacement.
pub fn macro_call(path: &Path, errors: &Errors) {
    let name = path.segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default();
    let advice = match name.as_str() {
        "panic" | "todo" | "unimplemented" | "unreachable" => "this macro is not supported: write `panic!()`",
        "assert" | "assert_eq" | "assert_ne" | "debug_assert" | "debug_assert_eq" | "debug_assert_ne" => {
            "this macro is not supported: write `assert!(condition)`"
        }
        "println" | "print" | "eprintln" | "eprint" | "dbg" | "write" | "writeln" => {
            "cannot print from a device: use `ctx.log(..)`, reply, or count in a field of `State`"
        }
        "format" | "concat" | "stringify" | "env" | "include_str" => {
            "cannot format text in a handler: append to it with `push_str`, or keep numbers and format them outside"
        }
        "vec" => {
            "this macro is not supported: write an array such as `[0u32; 16]`, or in a source file `List::from([1, 2])`"
        }
        _ => "macros are not supported: write a function, or the code itself",
    };
    errors.at(path, format!("`{name}!`: {advice}"));
}

/// Reports an expression that a function may not contain.
pub fn expression(e: &Expr, errors: &Errors) {
    let say = |tokens: &dyn quote::ToTokens, message: &str| errors.at(&tokens.to_token_stream(), message);
    match e {
        Expr::Async(e) => {
            say(&e.async_token, "a handler cannot wait: send a message, and handle the answer as another message")
        }
        Expr::Await(e) => {
            say(&e.await_token, "a handler cannot wait: send a message, and handle the answer as another message")
        }
        Expr::Closure(e) => say(
            &closure_head(e),
            "closures are only supported as inline arguments of methods such as `map` or `any`: write a function",
        ),
        Expr::TryBlock(e) => say(&e.try_token, "`try` blocks are not supported: write a function and a `match`"),
        Expr::Unsafe(e) => say(&e.unsafe_token, "`unsafe` is not supported: remove it"),
        Expr::Range(e) => {
            say(e, "cannot store a range: iterate over it, as in `for i in 0..10`, or store its two ends")
        }
        Expr::RawAddr(e) => say(e, "raw pointers are not supported: pass `&value` or `&mut value` as an argument"),
        Expr::Const(e) => say(&e.const_token, "`const` blocks are not supported: declare a `const` in the module"),
        Expr::Infer(e) => say(e, "`_` is not a value: write an expression"),
        Expr::Yield(e) => say(&e.yield_token, "a handler cannot be suspended: send a message to continue later"),
        Expr::Macro(e) => macro_call(&e.mac.path, errors),
        other => say(other, "unsupported expression: write it with plain calls, `if`, `match` and loops"),
    }
}

fn closure_head(e: &syn::ExprClosure) -> TokenStream {
    let (open, inputs, close) = (&e.inputs_begin, &e.inputs, &e.inputs_end);
    quote::quote!(#open #inputs #close)
}

/// Reports a pattern that is not allowed anywhere.
pub fn pattern(pattern: &Pat, errors: &Errors) {
    let message = match pattern {
        Pat::Reference(_) => "the matched value is not a reference: remove `&`",
        Pat::Slice(_) => "slice patterns are not supported: compare the items, as in `if items[0] == 1`",
        Pat::Macro(_) => "macros are not supported: write the pattern itself",
        Pat::Type(_) => "a type annotation is not supported here: put it on the `let`, or on the function's parameter",
        Pat::Const(_) => "`const` blocks are not supported: declare a `const` in the module, and use its name here",
        Pat::Rest(_) => "`..` is only supported among a variant's fields, as in `Variant { field, .. }`",
        _ => "unsupported pattern: use names, `_`, numbers, ranges, variants and structs with named fields",
    };
    errors.at(pattern, message);
}

/// Returns the names in a refused pattern. They are declared anyway, so that their uses cause no further errors.
pub fn names_in(pattern: &Pat) -> Vec<&Ident> {
    struct Names<'p>(Vec<&'p Ident>);
    impl<'p> Visit<'p> for Names<'p> {
        fn visit_pat_ident(&mut self, name: &'p syn::PatIdent) {
            self.0.push(&name.ident);
            syn::visit::visit_pat_ident(self, name);
        }
    }
    let mut names = Names(Vec::new());
    names.visit_pat(pattern);
    names.0
}

/// Suggests a replacement for an unsupported method of arrays and collections.
pub fn sequence_method(sequence: Sequence, name: &str) -> Option<&'static str> {
    use Sequence::{Array, Dict, List, Map, Ring};
    Some(match (sequence, name) {
        (
            _,
            "map" | "filter" | "fold" | "any" | "all" | "position" | "find" | "count" | "sum" | "min" | "max" | "zip",
        ) => "this is a method of an iterator: write `iter()` before it",
        (Array(_), "push" | "pop" | "insert" | "remove" | "clear" | "truncate" | "retain") => {
            "an array's length is fixed: write a `Ring<T, N>` for a queue, or keep a count beside the array"
        }
        (Array(_) | List, "sort_by" | "sort_unstable_by") => {
            "write `sort()`, which orders floats too, or `sort_by_key(|item| ..)`; for descending order, call `reverse()` afterwards"
        }
        (Array(_) | List, "windows") => "write `iter().zip(items.iter().skip(1))` for neighbours",
        (Array(_) | List, "chunks" | "chunks_exact") => "write `for i in (0..items.len()).step_by(size)`",
        (Array(_) | List, "binary_search") => "write `iter().position(|item| ..)`",
        (Array(_), "copy_from_slice") => "arrays are copied by `=`",
        (Ring(_) | List, "push_back") => "write `push(item)`",
        (Ring(_) | List, "pop_front") => "write `pop()`, which takes the oldest item",
        (Ring(_) | List, "front") => "write `first()`",
        (Ring(_) | List, "back") => "write `last()`",
        (Map(_), "entry") => {
            "write `if let Some(value) = map.get_mut(&key) { .. } else if !map.insert(key, ..) { .. }`"
        }
        (Dict, "entry") => "write `if let Some(value) = dict.get_mut(&key) { .. } else { dict.insert(key, ..); }`",
        (Map(_) | Dict, "contains") => "write `contains_key(&key)`",
        _ => return None,
    })
}

/// Suggests a replacement for an unsupported method of numbers.
pub fn method(name: &str) -> &'static str {
    match name {
        "clone" | "to_owned" | "copied" | "cloned" => "all values are `Copy` here: remove the call",
        "into" | "from" => "write `as`, as in `x as i64`",
        "try_into" | "try_from" => {
            "`as` truncates values that do not fit, so first compare with the type's `MAX` and `MIN`"
        }
        "to_string" | "as_str" | "chars" | "bytes" | "as_bytes" => {
            "cannot format text in a handler: append to it with `push_str`, or keep numbers and format them outside"
        }
        "exp2" => "write `2f64.powf(x)`",
        "asin" | "acos" => "write it with `atan2`: the arcsine of `x` is `x.atan2((1.0 - x * x).sqrt())`",
        "sin_cos" => "write `(x.sin(), x.cos())`",
        "sinh" | "cosh" | "cbrt" | "hypot" | "exp_m1" | "ln_1p" => {
            "it has no version with equal results on all devices: write it with `exp`, `ln`, `powf` or `sqrt`"
        }
        _ if name.starts_with("checked_") => {
            "only `checked_add`, `checked_sub` and `checked_mul` are supported: compare first, or use a `saturating_` or `wrapping_` method"
        }
        _ if name.starts_with("overflowing_") => "use a `wrapping_` method and compare",
        "eq" | "ne" | "lt" | "le" | "gt" | "ge" | "cmp" | "partial_cmp" | "total_cmp" => {
            "write the operator: `==`, `!=`, `<`, `<=`, `>` or `>=`"
        }
        "add" | "sub" | "mul" | "div" | "rem" | "neg" | "not" => "write the operator",
        _ => "",
    }
}
