//! Match arms and patterns as Rust.

use super::*;

impl Emitter<'_> {
    pub(super) fn arm(&self, arm: &Arm) -> TokenStream {
        let (pattern, body) = (self.pattern(&arm.pattern), self.expr(&arm.body));
        let guard = arm.guard.as_ref().map(|guard| {
            let guard = self.expr(guard);
            quote!(if #guard)
        });
        quote!(#pattern #guard => #body,)
    }

    pub(super) fn pattern(&self, pattern: &Pattern) -> TokenStream {
        match pattern {
            Pattern::Wild => quote!(_),
            Pattern::Bind { local, inner } => {
                let info = &self.locals()[local.0];
                let (name, mutable) = (&info.ident, info.mutable.then(|| quote!(mut)));
                let inner = inner.as_ref().map(|inner| {
                    let inner = self.pattern(inner);
                    quote!(@ (#inner))
                });
                quote!(#mutable #name #inner)
            }
            Pattern::Bool(value) => quote!(#value),
            Pattern::Int(value) => pattern_int(*value),
            Pattern::Range { low, high } => {
                let (low, high) = (pattern_int(*low), pattern_int(*high));
                quote!(#low..=#high)
            }
            Pattern::Variant { id, variant, fields } => {
                let definition = &self.module.enums[*id];
                if let Some(made) = definition.made {
                    let path = builtin_variant(made, &definition.variants[*variant].ident);
                    let inner = fields.first().map_or(quote!(..), |(_, inner)| self.pattern(inner));
                    let held = (made != BuiltinType::Option || *variant != 0).then(|| quote!((#inner)));
                    return quote!(#path #held);
                }
                let (name, variant) = (&definition.ident, &definition.variants[*variant]);
                let (variant_name, rest) = (&variant.ident, fields.len() < variant.fields.len());
                if variant.fields.is_empty() {
                    return quote!(#name::#variant_name);
                }
                let fields = self.field_patterns(&variant.fields, fields);
                let rest = rest.then(|| quote!(..));
                quote!(#name::#variant_name { #(#fields,)* #rest })
            }
            Pattern::Struct { id, fields } => {
                let definition = &self.module.structs[*id];
                if definition.made.is_some() {
                    let items = (0..definition.fields.len()).map(|place| {
                        let named = fields.iter().find(|(index, _)| *index == place);
                        named.map_or(quote!(_), |(_, inner)| self.pattern(inner))
                    });
                    return quote!((#(#items,)*));
                }
                let (name, rest) = (&definition.ident, fields.len() < definition.fields.len());
                let fields = self.field_patterns(&definition.fields, fields);
                let rest = rest.then(|| quote!(..));
                quote!(#name { #(#fields,)* #rest })
            }
            Pattern::Or(alternatives) => {
                let alternatives = alternatives.iter().map(|alternative| self.pattern(alternative));
                quote!((#(#alternatives)|*))
            }
            Pattern::Deref(inner, mutable) => {
                let (inner, mutable) = (self.pattern(inner), mutable.then(|| quote!(mut)));
                quote!(&#mutable (#inner))
            }
        }
    }

    fn field_patterns(&self, of: &[crate::ir::Field], fields: &[(usize, Pattern)]) -> Vec<TokenStream> {
        let fields = fields.iter().map(|(index, pattern)| {
            let (field, inner) = (&of[*index].ident, self.pattern(pattern));
            match pattern {
                // Written short where the user did, so that the hints of lints on it are right.
                Pattern::Bind { local, inner: None } if self.locals()[local.0].ident == *field => inner,
                _ => quote!(#field: #inner),
            }
        });
        fields.collect()
    }
}

fn pattern_int(value: i128) -> TokenStream {
    let literal = Literal::u128_unsuffixed(value.unsigned_abs());
    if value < 0 { quote!(-#literal) } else { quote!(#literal) }
}
