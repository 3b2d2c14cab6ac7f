//! The limits on a source file. The text is checked before the parser recurses, and the types before any layout is computed.

use std::collections::HashMap;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use ringhold_actor::registry::STATE_BYTES_MAX;
use ringhold_compiler::ir::{Field, Module, Ty};
use ringhold_compiler::layout;
use ringhold_compiler::walk::Part;

use crate::problem::{Problem, Problems, Refusal};

/// The largest source file.
pub const SOURCE_BYTES_MAX: usize = 256 << 10;
const BRACKETS_MAX: usize = 64;
/// The most tokens from the start of a statement to one of its parts. It bounds the depth of `a + b + ..` and `else if` chains.
const CHAIN_TOKENS_MAX: usize = 2_048;
/// Half of the depth that a client accepts in a schema.
const TYPE_DEPTH_MAX: u64 = 64;
/// The most fields in a type and in all its parts. A schema repeats a struct's fields wherever the struct is used.
const TYPE_FIELDS_MAX: u64 = 16_384;
/// The most stack that a handler may need for large values.
const HANDLER_STACK_BYTES_MAX: u64 = 256 << 20;

/// Splits the text into tokens, if it is within the limits.
pub fn tokens(text: &str) -> Result<TokenStream, Refusal> {
    if text.len() > SOURCE_BYTES_MAX {
        let message =
            format!("the file is larger than {} KiB: move everything but the actors out of it", SOURCE_BYTES_MAX >> 10);
        return Err(Refusal::at_limit(Problem::of_file(message)));
    }
    if text.contains('\r') && !text.contains('\n') {
        return Err(Refusal::of(Problem::of_file("the lines end with CR alone: save the file with LF or CRLF")));
    }
    // The lexer is not recursive.
    let tokens = text.trim_start_matches('\u{feff}').parse::<TokenStream>().map_err(|error| {
        let message =
            "syntax error: a bracket, quote or comment is unmatched here, or Rust does not allow this character";
        Refusal::of(Problem::new(error.span(), error.span(), message))
    })?;
    check_nesting(tokens.clone(), 0, 0).map_err(Refusal::at_limit)?;
    Ok(tokens)
}

/// `brackets` enclose these tokens, and `outer` tokens of the enclosing chains precede them.
fn check_nesting(tokens: TokenStream, brackets: usize, outer: usize) -> Result<(), Problem> {
    let (mut chain, mut after_braces) = (outer, false);
    let mut tokens = tokens.into_iter();
    while let Some(token) = tokens.next() {
        match &token {
            TokenTree::Punct(sign) if matches!(sign.as_char(), ';' | ',') => chain = outer,
            // An attribute or a line of documentation does not lengthen the chain.
            TokenTree::Punct(sign) if sign.as_char() == '#' => {
                let attribute = tokens.find(|next| !matches!(next, TokenTree::Punct(sign) if sign.as_char() == '!'));
                check_nesting(attribute.into_iter().collect(), brackets, chain)?;
                continue;
            }
            // The next statement, item or arm begins.
            TokenTree::Ident(word) if after_braces && word != "else" && word != "as" => chain = outer,
            TokenTree::Literal(_) if after_braces => chain = outer,
            _ => chain += 1,
        }
        if chain > CHAIN_TOKENS_MAX {
            let message =
                format!("this expression is longer than {CHAIN_TOKENS_MAX} tokens: divide it into several statements");
            return Err(Problem::new(token.span(), token.span(), message));
        }
        after_braces = matches!(&token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace);
        if let TokenTree::Group(group) = token {
            if brackets == BRACKETS_MAX {
                let message = format!(
                    "brackets are nested more than {BRACKETS_MAX} deep: move a part into a `let` or a function"
                );
                return Err(Problem::new(group.span_open(), group.span_open(), message));
            }
            check_nesting(group.stream(), brackets + 1, chain)?;
        }
    }
    Ok(())
}

/// Checks the types of a module, and returns whether their layouts can be computed.
pub fn check_types(module: &Module, problems: &mut Problems) -> bool {
    let (before, sizes) = (problems.count(), &mut Sizes { module, known: HashMap::new() });
    let structs = module.structs.iter().enumerate().map(|(id, of)| (Ty::Struct(id), of.made, &of.ident));
    let enums = module.enums.iter().enumerate().map(|(id, of)| (Ty::Enum(id), of.made, &of.ident));
    // A type follows its parts, so the first excess is the cause of the others.
    let mut named = structs.chain(enums).filter(|(_, made, _)| made.is_none());
    if let Some((name, excess)) = named.find_map(|(ty, _, name)| Some((name, sizes.excess(&ty)?))) {
        problems.at(name.span(), format!("`{name}` {excess}"));
        return false;
    }
    for function in &module.functions {
        let mut types: Vec<_> = function.locals.iter().map(|local| (&local.ty, local.ident.span())).collect();
        Part::Block(&function.body).each(&mut |part| {
            if let Part::Expr(expr) = part {
                types.push((&expr.ty, expr.span));
            }
        });
        if let Some((span, excess)) = types.into_iter().find_map(|(ty, span)| Some((span, sizes.excess(ty)?))) {
            problems.at(span, format!("this value {excess}"));
        }
    }
    problems.count() == before
}

/// Checks the stack that an actor's handler needs.
pub fn check_stack(actor: &Module, stack_bytes: u64, problems: &mut Problems) {
    if stack_bytes > HANDLER_STACK_BYTES_MAX {
        let most = HANDLER_STACK_BYTES_MAX >> 20;
        let message = format!(
            "the handler's large values may need more than {most} MiB of stack: pass references, and not copies"
        );
        problems.at(actor.functions[actor.handle].ident.span(), message);
    }
}

/// The measures of a type. They saturate.
#[derive(Clone, Copy, Default)]
struct Size {
    /// Without padding and tags.
    bytes: u64,
    fields: u64,
    depth: u64,
}

struct Sizes<'m> {
    module: &'m Module,
    known: HashMap<Ty, Size>,
}

impl Sizes<'_> {
    /// Returns the limit that a type exceeds, and the remedy.
    fn excess(&mut self, ty: &Ty) -> Option<String> {
        let Size { bytes, fields, depth } = self.of(ty);
        if bytes > STATE_BYTES_MAX as u64 {
            Some(format!(
                "is larger than {} MiB: make its arrays shorter, or use several actors",
                STATE_BYTES_MAX >> 20
            ))
        } else if fields > TYPE_FIELDS_MAX {
            Some(format!("has more than {TYPE_FIELDS_MAX} fields, with those of its parts: use arrays"))
        } else {
            (depth > TYPE_DEPTH_MAX).then(|| format!("is nested more than {TYPE_DEPTH_MAX} types deep: flatten it"))
        }
    }

    fn of(&mut self, ty: &Ty) -> Size {
        if let Some(size) = self.known.get(ty) {
            return *size;
        }
        let module = self.module;
        let inner = match ty {
            Ty::Array(item, length) => {
                let item = self.of(item);
                // An empty struct counts, or a loop over its array could be endless.
                Size { bytes: item.bytes.max(1).saturating_mul(u64::from(*length)), ..item }
            }
            Ty::Struct(id) => self.of_fields(&module.structs[*id].fields),
            Ty::Enum(id) => module.enums[*id].variants.iter().fold(
                Size { bytes: layout::TAG_BYTES, ..Size::default() },
                |all, variant| {
                    let Size { bytes, fields, depth } = self.of_fields(&variant.fields);
                    Size {
                        bytes: all.bytes.max(bytes),
                        fields: all.fields.saturating_add(fields + 1),
                        depth: all.depth.max(depth),
                    }
                },
            ),
            Ty::ForeignMessage(_) => return Size::default(),
            scalar => return Size { bytes: layout::of(module, scalar).size, ..Size::default() },
        };
        let size = Size { depth: inner.depth + 1, ..inner };
        self.known.insert(ty.clone(), size);
        size
    }

    fn of_fields(&mut self, fields: &[Field]) -> Size {
        fields.iter().fold(Size::default(), |all, field| {
            let Size { bytes, fields, depth } = self.of(&field.ty);
            let fields = all.fields.saturating_add(fields).saturating_add(1).min(u64::MAX - 1);
            Size { bytes: all.bytes.saturating_add(bytes), fields, depth: all.depth.max(depth) }
        })
    }
}
