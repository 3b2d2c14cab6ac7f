//! Delays the errors of asks that the drop-oldest policy has dropped although a checkpoint contains them.
//!
//! The error says that a retry is safe. That is true only once a checkpoint without the ask is durable: a restart from the earlier one
//! would run it.

use ringhold_actor::hlc::Hlc;

use super::{Undelivered, is_ask};

#[derive(Default)]
pub(super) struct DroppedAsks {
    /// A checkpoint may contain the messages that were admitted up to this time.
    noted_at: Hlc,
    asks: Vec<Undelivered>,
    /// How many of the asks were dropped before the last cut was noted.
    noted: usize,
}

impl DroppedAsks {
    /// Keeps a dropped message if its error must wait, and returns it otherwise.
    pub fn hold(&mut self, dropped: Undelivered) -> Option<Undelivered> {
        if !is_ask(&dropped.header) || dropped.header.hlc > self.noted_at.0 {
            return Some(dropped);
        }
        self.asks.push(dropped);
        None
    }

    pub fn note_cut(&mut self, now: Hlc) {
        self.noted_at = now;
        self.noted = self.asks.len();
    }

    /// Removes the asks that the checkpoint of the noted cut no longer contains.
    pub fn commit(&mut self) -> impl Iterator<Item = Undelivered> {
        self.asks.drain(..std::mem::take(&mut self.noted))
    }

    /// Removes all asks, and returns the keys of their askers.
    pub fn take_all(&mut self) -> impl Iterator<Item = u64> + use<> {
        std::mem::take(self).asks.into_iter().map(|ask| ask.header.from().key.0)
    }

    pub fn is_empty(&self) -> bool {
        self.asks.is_empty()
    }
}
