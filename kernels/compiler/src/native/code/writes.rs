//! Writes to places as Rust. A twin saves the place first, and a large value is built in place, without a copy on the stack.

use super::*;
use crate::large::{self, InPlace, Piece};

impl Emitter<'_> {
    /// Returns an expression's code, preceded by the saves that it needs.
    pub(super) fn after_saves(&self, expr: &Expr, code: TokenStream) -> TokenStream {
        let saved = self.undo.map(|plan| plan.saves_before(expr)).unwrap_or_default();
        if saved.is_empty() {
            return code;
        }
        let (journal, places) = (journal(), saved.into_iter().map(|place| self.place(place)));
        quote!({ #(#journal.save(&#places);)* #code })
    }

    fn saves(&self, place: &Place) -> bool {
        self.undo.is_some_and(|plan| plan.saves(place))
    }

    /// Statements that find the place once, as `target`, and save it if it has to be.
    fn target(&self, place: &Place, span: Span) -> TokenStream {
        let (target, journal, tokens) = (ours("target"), journal(), self.place(place));
        let save = self.saves(place).then(|| quote!(#journal.save(&*#target);));
        quote_spanned!(span=> let #target = &mut #tokens; #save)
    }

    pub(super) fn assign(&self, place: &Place, value: &Expr, span: Span) -> TokenStream {
        let (held, target) = (ours("value"), ours("target"));
        if let Some(from) = large::copied(self.module, place, value) {
            let (from, find) = (self.place(from), self.target(place, span));
            // SAFETY: two places of one type are the same or apart, and finding the target has not changed the source.
            let copy =
                quote!(if !::core::ptr::eq(#held, #target) { unsafe { #held.copy_to_nonoverlapping(#target, 1) } });
            return quote_spanned!(span=> { let #held = &raw const #from; #find #copy });
        }
        // A local may have no value yet, and then cannot be written in pieces.
        if let Some(InPlace { values, piece }) = InPlace::of(self.module, value, false).filter(|_| place.deref) {
            let names = (0..values.len()).map(|number| ours(&format!("value_{number}")));
            let types = values.iter().map(|value| ty(self.module, &value.ty));
            let values: Vec<_> = values.iter().map(|value| self.expr(value)).collect();
            let (find, write) = (self.target(place, span), self.piece(&piece, quote!((*#target)), span));
            return quote_spanned!(span=> { #(let #names: #types = #values;)* #find #write });
        }
        let value = self.expr(value);
        if self.saves(place) {
            let (of, find) = (ty(self.module, &place.ty), self.target(place, span));
            return quote_spanned!(span=> { let #held: #of = #value; #find *#target = #held; });
        }
        let place = self.place(place);
        quote_spanned!(span=> #place = #value)
    }

    fn piece(&self, piece: &Piece, to: TokenStream, span: Span) -> TokenStream {
        match piece {
            Piece::Value(number) => {
                let value = ours(&format!("value_{number}"));
                quote!(#to = #value;)
            }
            // SAFETY: it is a place that can be written.
            Piece::Zero => quote!(unsafe { ::ringhold::rt::write_zeros(&raw mut #to) };),
            Piece::Items(_, each) => {
                let item = ours("item");
                let write = self.piece(each, quote!((*#item)), span);
                quote!(for #item in #to.iter_mut() { #write })
            }
            Piece::Fields { id, fields } => {
                let write = |(index, field): &(usize, Piece)| {
                    let projections = vec![Projection::Field { id: *id, index: *index }];
                    let path = Place { root: Local(0), deref: false, projections, ty: Ty::Unit, span, end: span };
                    self.piece(field, self.projected(to.clone(), &path), span)
                };
                fields.iter().map(write).collect()
            }
            Piece::Variant { .. } => unreachable!("no variants were asked for"),
        }
    }

    /// Evaluates the value first, and then the place, only once.
    pub(super) fn assign_op(&self, op: BinOp, place: &Place, value: &Expr, whole: &Expr) -> TokenStream {
        let span = whole.span;
        let (of, held, value_tokens) = (&place.ty, ours("value"), self.expr(value));
        let indexed = place.projections.iter().any(|projection| matches!(projection, Projection::Index { .. }));
        if indexed || self.saves(place) {
            let (target, find) = (ours("target"), self.target(place, span));
            let result = self.binary(op, of, quote!(*#target), quote!(#held), value, whole);
            return quote_spanned!(span=> { let #held = #value_tokens; #find *#target = #result; });
        }
        let place_tokens = self.place(place);
        if matches!(value.kind, ExprKind::Int(_) | ExprKind::Float(_) | ExprKind::Bool(_)) {
            let result = self.binary(op, of, quote!(#place_tokens), value_tokens, value, whole);
            return quote_spanned!(span=> #place_tokens = #result);
        }
        let result = self.binary(op, of, quote!(#place_tokens), quote!(#held), value, whole);
        quote_spanned!(span=> { let #held = #value_tokens; #place_tokens = #result; })
    }

    /// Takes an asker or a timer out of its place.
    pub(super) fn take(&self, place: &Place, span: Span) -> TokenStream {
        if self.saves(place) {
            let (target, find) = (ours("target"), self.target(place, span));
            return quote_spanned!(span=> { #find ::core::mem::take(#target) });
        }
        let place = self.place(place);
        quote_spanned!(span=> ::core::mem::take(&mut #place))
    }
}
