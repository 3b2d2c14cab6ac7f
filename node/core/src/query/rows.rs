//! Reads the table of one device: counts its rows, or returns them as they are stored, or sorted.
//!
//! Sorting keeps only the first rows that fit into [`SORTED_BYTES`]. If more are wanted, the checkpoint is read again for the next ones.

use std::collections::VecDeque;
use std::sync::Arc;

use ringhold_storage::checkpoints::Scan;
use ringhold_table::Order;
use ringhold_wire::wire::table::{Page, Part};
use ringhold_wire::wire::{Code, RESPONSE_BYTES_MAX};

use super::reader::{NoPage, PAGE_BYTES, Pages, chunks_of_page};
use super::selector::Selector;
use crate::device::snapshot::Committed;

/// The size of the rows that one pass sorts. Half as much again is gathered before the surplus is dropped.
const SORTED_BYTES: usize = 16 << 20;
/// The memory overhead of a row that is being sorted.
const ENTRY_BYTES: usize = 32;

pub(super) struct TableReader {
    of: Arc<Committed>,
    selector: Selector,
    scan: Scan,
    /// How many more rows may be returned; `None` if they are only counted.
    left: Option<u64>,
    matched: u64,
    sorting: Option<Sorting>,
}

/// Entries are a sort key and a row.
struct Sorting {
    order: Order,
    first: First,
    /// The rows of the last pass that have not been returned yet.
    sorted: VecDeque<Box<[u8]>>,
    /// The last entry of the passes so far.
    after: Option<Box<[u8]>>,
    /// Whether there may be entries after it.
    has_more: bool,
}

/// Keeps the smallest of the entries that it is offered.
struct First {
    most: usize,
    entries: Vec<Box<[u8]>>,
    /// The memory that they take.
    bytes: usize,
    /// An entry that is too large already.
    bound: Option<Box<[u8]>>,
}

impl TableReader {
    pub fn counting(of: Arc<Committed>, selector: Selector) -> TableReader {
        TableReader { scan: of.chain.scan(selector.type_id), of, selector, left: None, matched: 0, sorting: None }
    }

    /// # Errors
    /// If the order is invalid.
    pub fn new(of: Arc<Committed>, selector: Selector, order: Option<&str>, limit: u64) -> Result<TableReader, NoPage> {
        let order = order.map(|text| Order::parse(text, &selector.actor_type().schema.state));
        let sorting = order.transpose().map_err(|why| NoPage::refused(Code::InvalidRequest, why))?.map(|order| {
            let most = usize::try_from(limit).unwrap_or(usize::MAX).max(1);
            let first = First { most, entries: Vec::new(), bytes: 0, bound: None };
            Sorting { order, first, sorted: VecDeque::new(), after: None, has_more: true }
        });
        Ok(TableReader { left: Some(limit), sorting, ..TableReader::counting(of, selector) })
    }

    fn fill_unsorted(&mut self, rows: &mut Vec<u8>) -> Result<bool, NoPage> {
        let TableReader { of, selector, scan, left, matched, .. } = self;
        for () in chunks_of_page() {
            let is_more = scan.step(|seen| {
                if *left != Some(0) && of.shards.has(seen.key()) {
                    let matches =
                        if left.is_some() { selector.send(seen, rows) } else { selector.select(seen, |_, _| {}) };
                    *matched += u64::from(matches);
                    *left = left.map(|left| left - u64::from(matches));
                }
            })?;
            if !is_more || *left == Some(0) {
                return Ok(false);
            }
            if rows.len() >= PAGE_BYTES {
                break;
            }
        }
        Ok(true)
    }

    fn fill_sorted(&mut self, rows: &mut Vec<u8>) -> Result<bool, NoPage> {
        let TableReader { of, selector, scan, left: Some(left), matched, sorting: Some(sorting) } = self else {
            return Ok(false);
        };
        let Sorting { order, first, sorted, after, has_more } = sorting;
        let mut entry = Vec::new();
        for () in chunks_of_page() {
            if !sorted.is_empty() || !*has_more {
                break;
            }
            let is_more = scan.step(|seen| {
                let matches = of.shards.has(seen.key())
                    && selector.select(seen, |row, selection| {
                        entry.clear();
                        order.push_key(row, &mut entry);
                        // Keys are unique, so they alone decide.
                        if after.as_ref().is_none_or(|after| entry[..] > after[..]) && first.takes(&entry) {
                            selection.send(row, &mut entry);
                            first.push(&entry);
                        }
                    });
                *matched += u64::from(matches && after.is_none());
            })?;
            if !is_more {
                (*sorted, *has_more) = first.take();
                (*after, *scan) = (sorted.back().cloned(), of.chain.scan(selector.type_id));
            }
        }
        while *left > 0
            && rows.len() < PAGE_BYTES
            && let Some(entry) = sorted.pop_front()
        {
            rows.extend_from_slice(&entry);
            *left -= 1;
        }
        let is_counted = after.is_some() || !*has_more;
        Ok(!is_counted || *left > 0 && (*has_more || !sorted.is_empty()))
    }
}

impl Pages for TableReader {
    fn fill(&mut self, page: &mut Page) -> Result<bool, NoPage> {
        let mut rows = Vec::new();
        let has_more =
            if self.sorting.is_some() { self.fill_sorted(&mut rows) } else { self.fill_unsorted(&mut rows) }?;
        self.selector.check()?;
        if rows.len() > RESPONSE_BYTES_MAX - PAGE_BYTES {
            let why = format!(
                "a row with its sort key exceeds {} MiB: select fewer columns, or sort by another field",
                (RESPONSE_BYTES_MAX >> 20) - 1
            );
            return Err(NoPage::refused(Code::InvalidRequest, why));
        }
        page.matched = self.matched;
        page.parts.extend((!rows.is_empty()).then_some(Part::Rows(rows)));
        Ok(has_more)
    }
}

impl First {
    /// Returns whether an entry with this key may be among the smallest.
    fn takes(&self, key: &[u8]) -> bool {
        self.bound.as_ref().is_none_or(|bound| key < &bound[..])
    }

    fn push(&mut self, entry: &[u8]) {
        self.entries.push(entry.into());
        self.bytes += ENTRY_BYTES + entry.len();
        if self.entries.len() > self.most.saturating_add(self.most / 2) || self.bytes > SORTED_BYTES / 2 * 3 {
            self.drop_surplus();
        }
    }

    fn drop_surplus(&mut self) {
        let fit = self.entries.len() * SORTED_BYTES / self.bytes.max(1);
        let kept = self.most.min(fit).max(1);
        if self.entries.len() > kept {
            self.entries.select_nth_unstable(kept);
            self.bound = self.entries.drain(kept..).next();
            self.bytes = self.entries.iter().map(|entry| ENTRY_BYTES + entry.len()).sum();
        }
    }

    /// Returns the smallest entries in order, and whether there were others. It is empty afterwards.
    fn take(&mut self) -> (VecDeque<Box<[u8]>>, bool) {
        self.drop_surplus();
        self.entries.sort_unstable();
        self.bytes = 0;
        (std::mem::take(&mut self.entries).into(), self.bound.take().is_some())
    }
}
