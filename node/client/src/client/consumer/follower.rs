//! The task that keeps one read under way at each node that owns shards, and turns the pages into batches.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::event::LOST_LAYOUT;
use ringhold_actor::id::{KeyType, SHARDS};
use ringhold_actor::schema::{Schema, Type};
use ringhold_wire::wire::events::{Packed, Page, Position, Run, UNKNOWN};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::batch::{Entry, Gap, Received};
use super::instance::Instance;
use super::unexpected;
use crate::client::link::Link;
use crate::client::{BACKOFF_MIN, Error};

/// How often a waiting follower looks for nodes that have become owners.
const OWNERS_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Follower {
    instance: Arc<Instance>,
    name: String,
    page_bytes: u32,
    /// For each shard, the position after the last received event. Two nodes may send the same events of a shard that has moved.
    cursor: Vec<u64>,
    /// This program's version of the type.
    schema: Arc<Schema>,
    layout_hash: u64,
    /// The `Reply` of each other layout that has occurred. `None` if the cluster does not know the layout.
    others: BTreeMap<u64, Option<Arc<Type>>>,
    /// The longest keys of all those layouts.
    key_type: KeyType,
}

impl Follower {
    pub fn new(instance: Arc<Instance>, schema: Schema, name: String, page_bytes: u32) -> Follower {
        let layout_hash = schema.layout_hash();
        let others = [(LOST_LAYOUT, None)].into();
        let key_type = schema.key_type();
        Follower {
            instance,
            name,
            page_bytes,
            cursor: vec![0; SHARDS],
            schema: Arc::new(schema),
            layout_hash,
            others,
            key_type,
        }
    }

    pub async fn run(mut self, to: mpsc::Sender<Result<Received, Error>>) {
        let Err(error) = self.follow(&to).await;
        let _ = to.send(Err(error)).await;
    }

    async fn follow(&mut self, to: &mpsc::Sender<Result<Received, Error>>) -> Result<Infallible, Error> {
        let mut reads = JoinSet::new();
        // The links with a read under way, and those whose last read has failed.
        let mut reading = BTreeSet::new();
        let mut failing = BTreeSet::new();
        loop {
            for link in self.instance.owners().into_iter().filter(|link| reading.insert(link.index)) {
                let instance = self.instance.clone();
                let after = instance.unacknowledged(&self.cursor);
                let page_bytes = self.page_bytes;
                let has_failed = failing.remove(&link.index);
                reads.spawn(async move {
                    if has_failed {
                        sleep(BACKOFF_MIN).await;
                    }
                    let page = instance.read(&link, after, page_bytes).await;
                    (link, page)
                });
            }
            let Ok(Some(read)) = timeout(OWNERS_INTERVAL, reads.join_next()).await else { continue };
            let (link, page) = read.map_err(|_| Error::Closed)?;
            reading.remove(&link.index);
            match self.receive(&link, page).await {
                Ok(Some(received)) => to.send(Ok(received)).await.map_err(|_| Error::Closed)?,
                Ok(None) => {}
                Err(error) if self.instance.may_retry(&error) => _ = failing.insert(link.index),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the new part of a page, if it has one. After a transient error, the page can be read again.
    async fn receive(&mut self, link: &Link, page: Result<Page, Error>) -> Result<Option<Received>, Error> {
        let page = page?;
        self.instance.repeat_acks(&page).await?;
        for Run { layout_hash, .. } in &page.runs {
            if *layout_hash != self.layout_hash && !self.others.contains_key(layout_hash) {
                let schema = self.instance.schema(link, *layout_hash).await?;
                let longer =
                    schema.as_ref().map(Schema::key_type).filter(|other| other.bytes() > self.key_type.bytes());
                self.key_type = longer.unwrap_or(self.key_type);
                self.others.insert(*layout_hash, schema.map(|schema| Arc::new(schema.reply)));
            }
        }
        let mut ends = Vec::new();
        let (entries, gap) = self.unpack(&page, &mut ends).ok_or_else(|| unexpected(&self.instance.client))?;
        if entries.is_empty() && gap.is_none() {
            return Ok(None);
        }
        if let Some(gap) = gap {
            tracing::warn!(consumer = self.name, "{gap}");
        }
        Ok(Some(Received {
            instance: self.instance.clone(),
            positions: self.instance.unacknowledged(&self.cursor),
            bytes: page.events,
            entries,
            ends,
            gap,
            key_type: self.key_type,
            schema: self.schema.clone(),
        }))
    }

    /// Advances the cursor over a page, and returns the events and the gap that were beyond it. Returns `None` if the page is invalid.
    fn unpack(&mut self, page: &Page, ends: &mut Vec<(usize, Position)>) -> Option<(Vec<Entry>, Option<Gap>)> {
        let mut lost = 0u64;
        for gap in &page.gaps {
            if advance(&mut self.cursor, gap.end)? {
                lost = lost.saturating_add(gap.events);
                ends.push((0, gap.end));
            }
        }
        let mut entries = Vec::new();
        let mut rest = &page.events[..];
        for &Run { first, count, layout_hash } in &page.runs {
            let end = Position { number: first.number.checked_add(count.into())?, ..first };
            let is_new = advance(&mut self.cursor, end)?;
            if layout_hash == LOST_LAYOUT {
                lost = lost.saturating_add(if is_new { count.into() } else { 0 });
                ends.extend(is_new.then_some((entries.len(), end)));
                continue;
            }
            let other = self.others.get(&layout_hash);
            for number in first.number..end.number {
                let offset = page.events.len() - rest.len();
                rest = Packed::split_first(rest)?.1;
                match other {
                    _ if !is_new => {}
                    Some(None) => lost = lost.saturating_add(1),
                    _ => {
                        let id = Position { number, ..first }.id();
                        entries.push(Entry { id, offset, reply: other.cloned().flatten() });
                    }
                }
            }
            ends.extend(is_new.then_some((entries.len(), end)));
        }
        Some((entries, (lost > 0).then_some(Gap { events_max: (lost != UNKNOWN).then_some(lost) })))
    }
}

/// Moves the cursor to a position, and returns whether that was beyond it. Returns `None` if there is no such shard.
fn advance(cursor: &mut [u64], to: Position) -> Option<bool> {
    let number = cursor.get_mut(usize::from(to.shard))?;
    let is_new = to.number > *number;
    *number = to.number.max(*number);
    Some(is_new)
}
