//! The buffers of lists and texts, and the copying of all values.

use std::ops::Range;
use std::ptr::with_exposed_provenance_mut;
use std::slice::from_raw_parts;

use super::{ALIGN, Excess, Heap, keyed};
use crate::handler::journal::Journal;
use crate::schema::growing::{Handle, Widths};
use crate::schema::packed::plan::{Contents, Growing, Items, Step, slots};

/// A buffer that grows gets room for at least this many items.
pub(super) const ROOM_MIN: usize = 4;
const TEXT_ROOM_MIN: usize = 16;

/// A handle's buffer in a heap.
#[derive(Clone, Copy)]
pub(crate) struct Buffer {
    pub(super) at: *mut u8,
    pub(super) len: usize,
    pub(super) room: usize,
    pub(super) widths: Widths,
    pub(super) is_keyed: bool,
}

impl Buffer {
    #[inline(always)]
    pub fn new(of: &Growing, handle: Handle) -> Buffer {
        Buffer::with_widths(of.widths, of.is_keyed(), handle)
    }

    #[inline(always)]
    pub fn with_widths(widths: Widths, is_keyed: bool, Handle { at, len, room }: Handle) -> Buffer {
        Buffer {
            at: with_exposed_provenance_mut(at as usize),
            len: len as usize,
            room: room as usize,
            widths,
            is_keyed,
        }
    }

    #[inline(always)]
    pub(super) fn handle(self) -> Handle {
        Handle { at: self.at.expose_provenance() as u64, len: self.len as u32, room: self.room as u32 }
    }

    #[inline(always)]
    pub(super) fn width(self, column: usize) -> usize {
        if column == 0 { self.widths.0 } else { self.widths.1 }
    }

    pub(super) fn columns(self) -> Range<usize> {
        0..1 + usize::from(self.widths.1 > 0)
    }

    #[inline(always)]
    pub fn item(self, column: usize, slot: usize) -> *mut u8 {
        self.at.wrapping_add(self.widths.column_at(column, self.room) + slot * self.width(column))
    }

    /// Returns the occupied slots in their order, as ranges.
    ///
    /// # Safety
    /// The buffer is valid while the result is used.
    #[inline(always)]
    pub unsafe fn runs(self) -> impl Iterator<Item = Range<usize>> {
        // SAFETY: the caller's.
        let used = unsafe { self.used() };
        let mut next = 0;
        std::iter::from_fn(move || {
            // SAFETY: as above, and these slots have been used.
            let find =
                |from, is_hole| (from..used).find(|slot| unsafe { self.is_hole(*slot) } == is_hole).unwrap_or(used);
            let start = if used == self.len { next } else { find(next, false) };
            next = if used == self.len { used } else { find(start, true) };
            (start < used).then_some(start..next)
        })
    }

    /// Moves items to the slot `to` of another buffer, or of this one.
    #[inline(always)]
    pub(super) unsafe fn move_to(self, slots: Range<usize>, other: Buffer, to: usize) {
        for column in self.columns() {
            // SAFETY: both buffers have these slots.
            unsafe {
                other.item(column, to).copy_from(self.item(column, slots.start), slots.len() * self.width(column))
            };
        }
    }

    #[inline(always)]
    pub(super) unsafe fn save(self, slots: Range<usize>, journal: &mut Journal) {
        for column in self.columns() {
            // SAFETY: the buffer has these slots.
            journal.save_slice(unsafe {
                from_raw_parts(self.item(column, slots.start).cast(), slots.len() * self.width(column))
            });
        }
    }

    /// Returns the size of the buffer with its index.
    #[inline(always)]
    pub(super) fn bytes(self) -> usize {
        self.widths.buffer_bytes(self.room).next_multiple_of(8)
            + if self.is_indexed() { keyed::index_bytes(self.room) } else { 0 }
    }
}

impl Heap {
    /// Returns an empty buffer, whose index is not built yet.
    #[inline]
    pub(super) fn new_buffer(&mut self, of: &Growing, room: usize) -> Result<Buffer, Excess> {
        let buffer = Buffer { room, ..Buffer::new(of, Handle::default()) };
        Ok(Buffer { at: self.allocate(buffer.bytes())?, ..buffer })
    }

    /// Moves the items of a buffer into a new one.
    pub(super) unsafe fn moved(&mut self, of: &Growing, old: Buffer, room: usize) -> Result<Buffer, Excess> {
        let new = Buffer { len: old.len, ..self.new_buffer(of, room)? };
        // SAFETY: the caller's, and the new buffer has room.
        unsafe { keyed::compact(of, old, new) };
        Ok(new)
    }

    /// Gives a value its own buffers, and so turns a copy of its bytes into a copy of the value.
    pub(super) unsafe fn copy(&mut self, steps: &[Step], value: *mut u8) -> Result<(), Excess> {
        // SAFETY: the caller's.
        unsafe {
            let number = |at: usize| value.add(at).cast::<u32>().read() as usize;
            for step in steps {
                match step {
                    Step::Scalars { .. } | Step::Text { .. } => {}
                    Step::Array { items, count } => self.copy_items(items, 0..*count, value)?,
                    Step::Collection { head_at, len_at, capacity, columns } => {
                        let head = head_at.map_or(0, |at| number(at) % capacity);
                        for slots in slots(head, number(*len_at).min(*capacity), *capacity) {
                            columns.iter().try_for_each(|column| self.copy_items(column, slots.clone(), value))?;
                        }
                    }
                    Step::Growing(of) => self.copy_buffer(of, &mut *value.add(of.at).cast())?,
                    Step::Enum { at, variants } => self.copy(&variants[number(*at)], value)?,
                }
            }
        }
        Ok(())
    }

    #[inline(always)]
    unsafe fn copy_buffer(&mut self, of: &Growing, handle: &mut Handle) -> Result<(), Excess> {
        let len = handle.len as usize;
        self.grown += of.widths.buffer_bytes(len);
        if of.kind == Contents::Text || len == 0 {
            handle.room = 0;
            return Ok(());
        }
        // SAFETY: the caller's.
        unsafe {
            let buffer = self.moved(of, Buffer::new(of, *handle), len)?;
            *handle = buffer.handle();
            let mut columns = of.columns.iter().enumerate();
            columns.try_for_each(|(column, items)| self.copy_items(items, 0..len, buffer.item(column, 0)))
        }
    }

    #[inline(always)]
    pub(super) unsafe fn copy_items(&mut self, of: &Items, slots: Range<usize>, value: *mut u8) -> Result<(), Excess> {
        for slot in slots.take_while(|_| of.grows) {
            // SAFETY: the caller's.
            unsafe { self.copy(&of.steps, value.add(of.at + slot * of.item_bytes))? };
        }
        Ok(())
    }

    /// Makes room for an item at a position of a list, up to its length. The caller must write that item.
    #[inline(always)]
    pub(super) unsafe fn insert(
        &mut self,
        of: &Growing,
        list: &mut Handle,
        position: usize,
        journal: &mut Journal,
    ) -> Result<(), Excess> {
        let mut buffer = Buffer::new(of, *list);
        let len = buffer.len;
        assert!(position <= len, "generated code checks the position");
        // SAFETY: the caller's, and there is room for one more item before any is moved.
        unsafe {
            if len == buffer.room {
                buffer = self.moved(of, buffer, ROOM_MIN.max(2 * len))?;
            }
            if position < len {
                buffer.save(position..len + 1, journal);
                buffer.move_to(position..len, buffer, position + 1);
            }
        }
        self.grown += of.widths.0;
        journal.save(list);
        *list = Buffer { len: len + 1, ..buffer }.handle();
        Ok(())
    }

    /// Appends bytes to a text. They may be its own.
    #[inline(always)]
    pub(super) unsafe fn append(
        &mut self,
        text: &mut Handle,
        more: &[u8],
        journal: &mut Journal,
    ) -> Result<(), Excess> {
        let mut buffer = Buffer::with_widths(Widths::TEXT, false, *text);
        let len = buffer.len + more.len();
        if more.is_empty() {
            return Ok(());
        }
        // SAFETY: the caller's. No other text has the bytes behind this one's end.
        unsafe {
            if len > buffer.room {
                buffer = self.with_room_for_text(buffer, len)?;
            }
            buffer.at.add(buffer.len).copy_from_nonoverlapping(more.as_ptr(), more.len());
        }
        self.grown += more.len();
        journal.save(text);
        *text = Buffer { len, ..buffer }.handle();
        Ok(())
    }

    /// Returns a text with room for `len` bytes. A copy gets no spare room, but grows in place while nothing follows it. So passing a
    /// text through a function that appends to it does not move its bytes each time.
    unsafe fn with_room_for_text(&mut self, text: Buffer, len: usize) -> Result<Buffer, Excess> {
        let start = text.at.addr();
        let is_last =
            text.len > 0 && start + text.len == self.text_end && self.text_end.next_multiple_of(ALIGN) == self.top;
        if is_last && self.top > self.start && start + len <= self.end {
            self.allocate((start + len).saturating_sub(self.top))?;
            self.text_end = start + len;
            return Ok(Buffer { room: len, ..text });
        }
        let is_copy = text.room == 0 && text.len > 0;
        let room = if is_copy { len } else { len.max(2 * text.len).max(TEXT_ROOM_MIN) };
        let new = Buffer { at: self.allocate(room)?, room, ..text };
        // SAFETY: the caller's, and the new buffer has room.
        unsafe { text.move_to(0..text.len, new, 0) };
        if is_copy {
            self.text_end = new.at.addr() + len;
        }
        Ok(new)
    }
}

/// Removes the item or the entry in an occupied slot.
#[inline(always)]
pub(super) unsafe fn remove(of: &Growing, handle: &mut Handle, slot: usize, journal: &mut Journal) {
    let mut buffer = Buffer::new(of, *handle);
    // SAFETY: the caller's.
    unsafe {
        assert!(slot < buffer.used(), "generated code checks the slot");
        if buffer.is_indexed() {
            keyed::make_hole(buffer, slot, journal);
        } else if slot == 0 && !buffer.is_keyed {
            buffer.at = buffer.item(0, 1);
            buffer.room -= 1;
        } else {
            buffer.save(slot..buffer.len, journal);
            buffer.move_to(slot + 1..buffer.len, buffer, slot);
        }
    }
    journal.save(handle);
    *handle = Buffer { len: buffer.len - 1, ..buffer }.handle();
}

/// Returns the bytes of a `String`.
#[inline(always)]
pub(super) unsafe fn text<'a>(handle: Handle) -> &'a [u8] {
    if handle.len == 0 {
        return &[];
    }
    // SAFETY: the caller's.
    unsafe { from_raw_parts(with_exposed_provenance_mut(handle.at as usize), handle.len as usize) }
}
