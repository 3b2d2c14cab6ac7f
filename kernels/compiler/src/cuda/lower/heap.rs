//! Growing texts and collections as C++: their items, their copies, and the calls of `heap.cuh` and `collections.cuh`.

use super::*;
use crate::ir::HeapOp;
use crate::layout;

/// An index into a column of a buffer, which has been evaluated and not yet checked.
pub struct Item {
    /// The constant that gets the item's address.
    pub name: String,
    pub handle: String,
    pub column: usize,
    pub slot: String,
    /// The line of its fault. Without one, the item is known to exist.
    pub line: Option<u32>,
}

impl Lower<'_> {
    pub(super) fn find_item(&mut self, Item { name, handle, column, slot, line }: Item) {
        if let Some(line) = line {
            self.fault_if(format!("rh::outside({slot}, {handle}.m_len)"), "index_out_of_bounds", line);
        }
        self.put(format!("auto* const {name} = {handle}.{}() + {slot};", ["keys", "values"][column]));
    }

    /// Calls a function that returns false if the heap is exhausted.
    fn allocate(&mut self, function: &str, arguments: &str, line: u32) {
        let line = self.module.reported_line(line);
        self.put(format!("if (!rh::{function}(*heap, {arguments})) return rh::excess(rh::Excess::device, {line}u);"));
    }

    /// Returns a copy of a value that has its own buffers.
    pub(super) fn deep_copy(&mut self, value: Value, of: &Expr) -> Value {
        let name = format!("t{}", self.number());
        self.put(format!("{} {name} = {};", self.ty(&of.ty), value.text));
        self.allocate("own_buffers", &name, line(of.span));
        Value::stable(name)
    }

    /// Gives a local that was just bound its own buffers, if it needs them.
    pub(super) fn own_buffers(&mut self, local: Local) {
        let info = &self.function.locals[local.0];
        if self.heap.copies_local(info) {
            self.allocate("own_buffers", &self.local(local), line(info.ident.span()));
        }
    }

    pub(super) fn heap_operation(&mut self, op: HeapOp, arguments: &[Expr], whole: &Expr) -> Option<Value> {
        let [target, other] = arguments else { return self.expr(&arguments[0]) };
        let values = self.exprs(arguments)?;
        let (first, second) = (&values[0].text, &values[1].text);
        let bytes = || [self.bytes_of(first, target), self.bytes_of(second, other)];
        let change = |this: &mut Self, function: &str, arguments: String| {
            this.allocate(function, &arguments, line(whole.span));
            Some(Value::unit())
        };
        let found = match op {
            HeapOp::Insert => return change(self, "insert_item", format!("*{first}, {second}")),
            HeapOp::Add => return change(self, "add_key", format!("*{first}, *{second}")),
            HeapOp::Append => {
                let [_, more] = bytes();
                return change(self, "append_text", format!("*{first}, {more}"));
            }
            HeapOp::Remove => {
                self.put(format!("rh::remove_slot(*{first}, {second});"));
                return Some(Value::unit());
            }
            HeapOp::Find => format!("find_key(*heap, *{first}, *{second})"),
            HeapOp::SlotAt => format!("slot_at(*{first}, {second})"),
            HeapOp::PositionOf => format!("position_of(*{first}, {second})"),
            HeapOp::Characters => format!("characters_before(*{first}, {second})"),
            HeapOp::Compare => format!("compare_texts({})", bytes().join(", ")),
            HeapOp::Search => format!("search_text(*heap, {})", bytes().join(", ")),
            HeapOp::Move => unreachable!("it has one argument"),
        };
        let name = format!("t{}", self.number());
        self.put(format!("{} {name} = rh::{found};", names::constant(self.module, &whole.ty)));
        Some(Value::stable(name))
    }

    /// Returns the bytes of the text that a reference points to.
    fn bytes_of(&self, pointer: &str, reference: &Expr) -> String {
        let is_string = matches!(&reference.ty, Ty::Ref(to, _) if layout::grows(self.module, to));
        format!("rh::bytes_of((*{pointer}){})", if is_string { "" } else { ".m_bytes" })
    }
}
