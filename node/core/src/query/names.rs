//! Finds the text of the `Text` and `Uuid` keys of deleted actors, for a change feed.
//!
//! A checkpoint records only the hash of a deleted actor, so the text comes from the actor's last state. Changes are read in *windows*.
//! The state is either among the window's own changes, or in the table before the window, which is scanned at most once. Changes that
//! follow a deletion are held back until its key is known.

use std::collections::{HashMap, HashSet, VecDeque};

use ringhold_actor::id::Key;
use ringhold_storage::checkpoints::{Error, Past, Scan, Seen};
use ringhold_wire::wire::table::{Page, Part};

use super::selector::Selector;

/// A window ends once its changes take this much memory.
const WINDOW_BYTES: usize = 16 << 20;
/// The memory that is assumed for each key in a window.
const KEY_BYTES: usize = 128;

/// The changes in one chunk of a checkpoint. A checkpoint has each actor once, so the order among them does not matter.
#[derive(Default)]
pub(super) struct Batch {
    pub rows: Vec<u8>,
    /// Keys with their text, which is empty if it is unknown.
    pub deleted: Vec<(Key, String)>,
    pub unmatched: Vec<(Key, String)>,
}

impl Batch {
    /// Appends the changes to a page, and returns their size.
    pub fn append_to(self, page: &mut Page) -> usize {
        let mut bytes = self.rows.len();
        match page.parts.last_mut() {
            Some(Part::Rows(before)) => before.extend(self.rows),
            _ => page.parts.extend((bytes > 0).then_some(Part::Rows(self.rows))),
        }
        let mut append = |keys: Vec<(Key, String)>, part: fn(Vec<u64>) -> Part| {
            let (keys, names): (Vec<u64>, Vec<String>) = keys.into_iter().map(|(key, name)| (key.0, name)).unzip();
            let text_bytes: usize = names.iter().map(String::len).sum();
            bytes += 8 * keys.len() + text_bytes;
            page.parts.extend((text_bytes > 0).then_some(Part::Names(names)));
            page.parts.extend((!keys.is_empty()).then(|| part(keys)));
        };
        append(self.deleted, Part::Deleted);
        append(self.unmatched, Part::Unmatched);
        bytes
    }
}

/// Adds the text to the deleted keys in a reader's changes.
pub(super) struct Names {
    past: Past,
    /// The number of checkpoints that have been read completely.
    finished: usize,
    window: Window,
}

#[derive(Default)]
struct Window {
    /// The index of the checkpoint in which the window began.
    first: usize,
    /// Whether it began in the middle of that checkpoint. It then ends with it, because it has missed some of its actors.
    is_partial: bool,
    /// Set once the window takes no more changes, to whether it has ended in the middle of a checkpoint.
    ended: Option<bool>,
    bytes: usize,
    /// The keys of the actors that have changed in the window. Those of deleted actors are empty.
    changed: HashMap<Key, String>,
    /// The keys that are still to be found in the table before the window, and those that were found.
    wanted: HashSet<Key>,
    found: HashMap<Key, String>,
    scan: Option<Scan>,
    held: VecDeque<Batch>,
}

impl Names {
    pub fn new(past: Past) -> Names {
        Names { past, finished: 0, window: Window::default() }
    }

    /// Records the key of an actor that has changed, in case a later checkpoint deletes it.
    pub fn changed(&mut self, key: Key, name: String) {
        self.window.bytes += KEY_BYTES;
        self.window.changed.insert(key, name);
    }

    /// Returns the text of a deleted key. If it is empty, [`Names::step`] may still find it.
    pub fn deleted(&mut self, key: Key) -> String {
        let name = self.window.changed.insert(key, String::new());
        if name.is_none() {
            self.window.wanted.insert(key);
        }
        name.unwrap_or_default()
    }

    /// Takes the changes of one step. `remaining` is the number of checkpoints left, if the step has finished one.
    pub fn hold(&mut self, batch: Batch, remaining: Option<usize>) {
        let window = &mut self.window;
        window.bytes += batch.rows.len() + KEY_BYTES * (batch.deleted.len() + batch.unmatched.len());
        window.held.push_back(batch);
        self.finished += usize::from(remaining.is_some());
        if window.bytes >= WINDOW_BYTES || remaining.is_some_and(|left| left == 0 || window.is_partial) {
            window.ended = Some(remaining.is_none());
        }
    }

    /// Returns whether [`Names::step`] must be called before more changes are read.
    pub fn is_busy(&self) -> bool {
        self.window.ended.is_some() || (self.window.wanted.is_empty() && !self.window.held.is_empty())
    }

    /// Searches one chunk for keys, or releases changes that were held back.
    ///
    /// # Errors
    /// If a checkpoint is damaged, or the disk fails.
    pub fn step(&mut self, selector: &Selector) -> Result<Batch, Error> {
        let Window { first, ended, wanted, found, scan, held, .. } = &mut self.window;
        if !wanted.is_empty() {
            let scan = scan.get_or_insert_with(|| self.past.before(*first).scan(selector.type_id));
            let is_more = scan.step(|seen: Seen<'_>| {
                if wanted.remove(&seen.key()) {
                    found.insert(seen.key(), selector.name(seen));
                }
            })?;
            if !is_more {
                wanted.clear();
            }
            return Ok(Batch::default());
        }
        let Some(mut batch) = held.pop_front() else {
            self.window = Window { first: self.finished, is_partial: *ended == Some(true), ..Window::default() };
            return Ok(Batch::default());
        };
        // Only the first deletion of a key in a window is looked up in the table.
        for (key, name) in &mut batch.deleted {
            if let Some(text) = found.remove(key) {
                *name = text;
            }
        }
        Ok(batch)
    }
}
