//! Places as C++: their indexes are evaluated and checked first.

use super::heap::Item;
use super::*;

impl Lower<'_> {
    /// The text of a place, its indexes evaluated and checked.
    pub(super) fn place(&mut self, place: &Place) -> Option<Value> {
        let root = self.local(place.root);
        let mut text = if place.deref { format!("(*{root})") } else { root.clone() };
        // A later index may still change a buffer, so its item is found last.
        let mut items = Vec::new();
        for (position, projection) in place.projections.iter().enumerate() {
            match projection {
                Projection::Field { index, .. }
                    if let Some(Projection::Index { index: slot, length: 0, span, inside }) =
                        place.projections.get(position + 1) =>
                {
                    let value = self.expr(slot)?;
                    let (slot, name) = (self.hold(value, &slot.ty).text, format!("t{}", self.number()));
                    let handle = std::mem::replace(&mut text, format!("(*{name})"));
                    items.push(Item { name, handle, column: *index, slot, line: (!inside).then(|| line(*span)) });
                }
                Projection::Index { length: 0, .. } => {}
                Projection::Field { id, index } => {
                    let field = names::field(&self.module.structs[*id].fields[*index].ident);
                    text = match position {
                        0 if place.deref => format!("{root}->{field}"),
                        _ => format!("{text}.{field}"),
                    };
                }
                Projection::Index { index, length, span, inside } => {
                    let index = match inside {
                        true => {
                            let value = self.expr(index)?;
                            self.hold(value, &index.ty).text
                        }
                        false => self.index(index, *length, line(*span))?,
                    };
                    text = format!("{text}.v[{index}]");
                }
            }
        }
        let stable = items.is_empty() && !place.deref && !self.function.locals[place.root.0].mutable;
        items.into_iter().for_each(|item| self.find_item(item));
        Some(Value { text, stable })
    }

    pub(super) fn index(&mut self, index: &Expr, length: u32, line: u32) -> Option<String> {
        if let Some(known) = faults::known_index(index, length) {
            return Some(format!("{known}u"));
        }
        let value = self.expr(index)?;
        let value = self.hold(value, &index.ty);
        self.fault_if(format!("rh::outside({}, {length}u)", value.text), "index_out_of_bounds", line);
        Some(value.text)
    }

    pub(super) fn read(&mut self, place: &Place) -> Option<Value> {
        let value = self.place(place)?;
        Some(if place.ty == Ty::Unit { Value::unit() } else { value })
    }

    pub(super) fn address(&mut self, place: &Place) -> Option<Value> {
        // A reference may be made to point elsewhere.
        let stable = !place.deref || !self.function.locals[place.root.0].mutable;
        if place.deref && place.projections.is_empty() {
            return Some(Value { text: self.local(place.root), stable });
        }
        let value = self.place(place)?;
        // The indexes are constants by now, so the address is one too.
        Some(Value { text: format!("&{}", value.text), stable })
    }
}
