//! Numbers as Rust literals, with the suffix of their type.

use super::*;

pub(super) fn int_literal(value: i128, of: &Ty, span: Span) -> TokenStream {
    let suffix = match of {
        Ty::Int(int) => int_ident(*int).to_string(),
        _ => unreachable!("an integer literal has an integer type"),
    };
    let text = format!("{}{suffix}", value.unsigned_abs());
    let mut literal: Literal = text.parse().expect("digits and a suffix are a literal");
    literal.set_span(span);
    if value < 0 { quote_spanned!(span=> -#literal) } else { quote!(#literal) }
}

pub(super) fn float_literal(value: f64, of: &Ty, span: Span) -> TokenStream {
    let is_f32 = *of == Ty::Float(Float::F32);
    if !value.is_finite() {
        // A folded constant; Rust has no literal for it.
        return if is_f32 {
            let bits = Literal::u32_suffixed((value as f32).to_bits());
            quote_spanned!(span=> f32::from_bits(#bits))
        } else {
            let bits = Literal::u64_suffixed(value.to_bits());
            quote_spanned!(span=> f64::from_bits(#bits))
        };
    }
    let magnitude = value.abs();
    let mut literal = if is_f32 { Literal::f32_suffixed(magnitude as f32) } else { Literal::f64_suffixed(magnitude) };
    literal.set_span(span);
    if value.is_sign_negative() { quote_spanned!(span=> (-#literal)) } else { quote!(#literal) }
}
