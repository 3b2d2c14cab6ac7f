//! Reads the changes of one device since a client's position: checkpoint by checkpoint, up to the last that is committed.
//!
//! A position lists the shards that it covers. If a shard has left the device since, its changes are still read, but not its
//! removals, because the device has removed all its actors. The shard then drops out of the position, and the client asks the other
//! devices for it. The new owner starts with the shard's whole table. So does a device that no longer has the position's
//! checkpoint, or that finds a later checkpoint damaged.

use std::collections::VecDeque;
use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{DeviceNumber, State, ranges};
use ringhold_storage::checkpoints::{Changes, Error, Mark, Scan, Seen};
use ringhold_wire::wire::table::{Device, Page, Part, Position, Run};
use ringhold_wire::wire::{Code, compat};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::Tables;
use super::reader::{NoPage, PAGE_BYTES, Pages, chunks_of_page};
use super::selector::Selector;
use crate::membership::shards::ShardSet;

/// How long a request waits for a checkpoint in progress. After that, nothing is new.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(200);

/// See [`Read::Changes`](ringhold_wire::wire::table::Read::Changes).
pub(super) struct Asked {
    pub since: Position,
    pub wanted: Vec<Run>,
    pub from_now: bool,
    pub unmatched: bool,
}

pub(super) struct ChangesReader {
    selector: Selector,
    unmatched: bool,
    /// Oldest first.
    checkpoints: VecDeque<Changes>,
    /// The table at the new position, which is sent instead of `checkpoints` if one of them is damaged.
    fallback: Option<Scan>,
    /// The shards of the client's position, and those of them that have not moved since.
    known: ShardSet,
    stayed: ShardSet,
    /// The shards that are reset, their table, and whether the client has been told.
    reset: Option<(ShardSet, Scan, bool)>,
    /// The position after all that.
    position: Position,
}

impl Tables {
    pub(super) async fn open_changes(
        &self,
        named: &Device,
        selector: Selector,
        Asked { since, wanted, from_now, unmatched }: Asked,
    ) -> Result<ChangesReader, NoPage> {
        let device = self.router.routes.present().find(|device| device.number == named.number);
        let device = device.ok_or_else(|| NoPage::Unavailable("the device is not running on that node".into()))?;
        if !device.checkpointing.is_on() {
            let why = named.lacking(Vec::new(), compat::NO_CHECKPOINTS.into());
            return Err(NoPage::refused(Code::NoCheckpoints, format!("cannot read the changes of {why}")));
        }
        let (known, none) = (shards_of(&since.shards), ShardSet::from_iter([]));
        let reader = ChangesReader {
            selector,
            unmatched,
            checkpoints: VecDeque::new(),
            fallback: None,
            known,
            stayed: none,
            reset: None,
            position: since,
        };
        // Migrations hold this too, so the checkpoint and the shards belong together.
        let Ok(one) = timeout(CHECKPOINT_TIMEOUT, device.checkpointing.hold()).await else {
            return nothing_new(device, reader);
        };
        // The job owns the guard, so the device commits nothing during the job even if this request is cancelled.
        let (tables, device, named) = (self.clone(), device.clone(), named.clone());
        on(&*self.jobs, move || tables.find_changes(&named, &device, one, reader, &wanted, from_now)).await
    }

    /// Adds the checkpoints after the reader's position to the reader. This walks the device's chain, so call it from a job.
    fn find_changes(
        &self,
        named: &Device,
        device: &crate::device::Device,
        one: OwnedMutexGuard<()>,
        mut reader: ChangesReader,
        wanted: &[Run],
        from_now: bool,
    ) -> Result<ChangesReader, NoPage> {
        let unavailable = |why: crate::device::checkpointer::Error| NoPage::Unavailable(why.to_string());
        let Some(committed) = device.committed(&one).map_err(unavailable)? else {
            device.checkpointing.hurry();
            return nothing_new(device, reader);
        };
        let history = device.history(&one, &committed).map_err(unavailable)?;
        let state = self.router.cluster.state();
        drop(one);

        let generation = |shard| generation(&state, named.number, shard).filter(|_| committed.shards.contains(shard));
        let Position { epoch, at_us, shards } = &reader.position;
        let stayed = Run::unpack(shards).filter(|(shard, then)| generation(*shard) == Some(*then));
        reader.stayed = stayed.map(|(shard, _)| shard).collect();
        let mut new: ShardSet = shards_of(wanted).iter().filter(|shard| generation(*shard).is_some()).collect();
        let (type_id, until) = (reader.selector.type_id, committed.chain.mark());
        match history.changes(type_id, Mark { epoch: *epoch, at_us: *at_us }, until) {
            Some(checkpoints) if !reader.known.is_empty() => {
                reader.checkpoints = checkpoints.into();
                reader.fallback = Some(committed.chain.scan(type_id));
            }
            _ => new = new.or(&reader.stayed),
        }
        let shards = Run::pack(new.or(&reader.stayed).iter().filter_map(|shard| Some((shard, generation(shard)?))));
        let position = Position { epoch: until.epoch, at_us: until.at_us, shards };
        let is_same = std::mem::replace(&mut reader.position, position) == reader.position;
        if !new.is_empty() && !from_now {
            reader.reset = Some((new, committed.chain.scan(type_id), false));
        }
        self.sessions.keep_history(named.number, history);
        if is_same { nothing_new(device, reader) } else { Ok(reader) }
    }
}

/// Returns a reader that has no changes, or an error if the device cannot commit: such a device must not seem merely quiet.
fn nothing_new(device: &crate::device::Device, reader: ChangesReader) -> Result<ChangesReader, NoPage> {
    device.commits_nothing().map_or(Ok(reader), |why| Err(NoPage::Unavailable(why)))
}

fn shards_of(runs: &[Run]) -> ShardSet {
    Run::unpack(runs).map(|(shard, _)| shard).collect()
}

/// Returns a number that changes when a shard moves, and not when its device fails over. `None` if the device does not own it.
fn generation(state: &State, device: DeviceNumber, shard: usize) -> Option<u32> {
    let shard = state.shards.get(shard).filter(|shard| shard.owner == Some(device))?;
    Some(shard.term.wrapping_sub(state.devices.get(&device)?.term) as u32)
}

impl Pages for ChangesReader {
    fn fill(&mut self, page: &mut Page) -> Result<bool, NoPage> {
        let ChangesReader { selector, unmatched, checkpoints, fallback, known, stayed, reset, position } = self;
        let mut bytes = 0;
        for () in chunks_of_page() {
            // A checkpoint has each actor once, so the order among these three does not matter.
            let (mut rows, mut deleted, mut others) = (Vec::new(), Vec::new(), Vec::new());
            if let Some(checkpoint) = checkpoints.front_mut() {
                let stepped = checkpoint.step(|seen| match seen {
                    Seen::Removed(key) => deleted.extend(stayed.has(key).then_some(key.0)),
                    Seen::Actor { key, .. } if known.has(key) => {
                        let matches = selector.select(seen, |row, selection| selection.pack(row, &mut rows));
                        others.extend((!matches && *unmatched).then_some(key.0));
                    }
                    Seen::Actor { .. } => {}
                });
                match stepped {
                    Ok(true) => {}
                    Ok(false) => {
                        checkpoints.pop_front();
                    }
                    // A repair writes a new full checkpoint and never restores an old one, so a retry would fail forever.
                    Err(Error::Damaged(damage)) => {
                        tracing::debug!("a change feed continues with the whole table: {damage}");
                        checkpoints.clear();
                        let shards: ShardSet = Run::unpack(&position.shards).map(|(shard, _)| shard).collect();
                        let table = fallback.take().filter(|_| !shards.is_empty());
                        *reset = table.map(|scan| (shards, scan, false));
                    }
                    Err(error) => return Err(error.into()),
                }
            } else if let Some((shards, scan, is_told)) = reset {
                if !std::mem::replace(is_told, true) {
                    page.parts.push(Part::Reset(ranges(shards.iter().map(|shard| shard as u32))));
                }
                let is_more = scan.step(|seen| {
                    if shards.has(seen.key()) {
                        selector.select(seen, |row, selection| selection.pack(row, &mut rows));
                    }
                })?;
                if !is_more {
                    *reset = None;
                }
            } else {
                page.position = Some(position.clone());
                return Ok(false);
            }
            selector.check()?;
            bytes += rows.len() + 8 * (deleted.len() + others.len());
            match page.parts.last_mut() {
                Some(Part::Rows(before)) => before.extend(rows),
                _ => page.parts.extend((!rows.is_empty()).then_some(Part::Rows(rows))),
            }
            page.parts.extend((!deleted.is_empty()).then_some(Part::Deleted(deleted)));
            page.parts.extend((!others.is_empty()).then_some(Part::Unmatched(others)));
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(true)
    }
}
