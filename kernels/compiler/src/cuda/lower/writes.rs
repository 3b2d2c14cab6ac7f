//! Writes to places as C++. A twin saves the place first, and a large value is built in place, without a copy on the stack.

use super::*;
use crate::large::{self, InPlace, Piece};
use crate::layout;

impl Lower<'_> {
    /// Saves the places that a loop is going to write.
    pub(super) fn save_before(&mut self, expr: &Expr) {
        for place in self.undo.map(|plan| plan.saves_before(expr)).unwrap_or_default() {
            let target = self.place(place).expect("it has no indexes");
            self.put(format!("journal->save({});", target.text));
        }
    }

    /// Saves a place that is about to be written, if it has to be.
    pub(super) fn save(&mut self, place: &Place, target: &Value) {
        if self.undo.is_some_and(|plan| plan.saves(place)) {
            self.put(format!("journal->save({});", target.text));
        }
    }

    pub(super) fn assign(&mut self, place: &Place, value: &Expr) -> Option<Value> {
        // A value that grows may need a copy of its buffers.
        if let Some(InPlace { values, piece }) = InPlace::of(self.module, value, true)
            && !layout::grows(self.module, &value.ty)
        {
            // They may read the value that is about to be overwritten.
            let mut held = Vec::new();
            for value in values {
                let had = self.expr(value)?;
                held.push(self.hold(had, &value.ty));
            }
            let target = self.place(place)?;
            self.save(place, &target);
            let name = format!("t{}", self.number());
            self.put(format!("auto* const {name} = &{};", target.text));
            self.piece(&piece, &format!("(*{name})"), &held);
            return Some(Value::unit());
        }
        let (had, target) = self.value_then_place(value, place)?;
        if value.ty != Ty::Unit {
            self.save(place, &target);
            self.put(format!("{} = {};", target.text, had.text));
        }
        Some(Value::unit())
    }

    fn piece(&mut self, piece: &Piece, to: &str, values: &[Value]) {
        let module = self.module;
        match piece {
            Piece::Value(number) => self.put(format!("{to} = {};", values[*number].text)),
            Piece::Zero => self.put(format!("rh::write_zeros({to});")),
            Piece::Items(length, each) => {
                let at = format!("i{}", self.number());
                let (lines, ()) = self.nested(|inner| inner.piece(each, &format!("{to}.v[{at}]"), values));
                self.put(format!("for (rh::u32 {at} = 0; {at} < {length}u; {at}++) {{"));
                self.lines.extend(lines);
                self.put("}");
            }
            Piece::Fields { id, fields } => {
                for (index, field) in fields {
                    self.piece(
                        field,
                        &format!("{to}.{}", names::field(&module.structs[*id].fields[*index].ident)),
                        values,
                    );
                }
            }
            Piece::Variant { id, variant, fields } => {
                self.put(format!("{to}.tag = {variant}u;"));
                let variant = &module.enums[*id].variants[*variant];
                for (index, field) in fields {
                    let (member, name) = (names::variant(&variant.ident), names::field(&variant.fields[*index].ident));
                    self.piece(field, &format!("{to}.{member}.{name}"), values);
                }
            }
        }
    }

    /// Lowers an assignment's value, and then the place's indexes.
    pub(super) fn value_then_place(&mut self, value: &Expr, place: &Place) -> Option<(Value, Value)> {
        let had = self.expr(value)?;
        let at = self.lines.len();
        let target = self.place(place)?;
        if self.lines.len() == at || had.stable || large::copied(self.module, place, value).is_some() {
            return Some((had, target));
        }
        let after = self.lines.split_off(at);
        let had = self.hold(had, &value.ty);
        self.lines.extend(after);
        Some((had, target))
    }
}
