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
use ringhold_wire::wire::Code;
use ringhold_wire::wire::table::{Device, Page, Part, Position, Run};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::Tables;
use super::names::{Batch, Names};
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
    /// Set if deleted and unmatched keys are sent with their text.
    names: Option<Names>,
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
            let why = named.lacking(Vec::new(), "it makes no checkpoints: set checkpoints.enabled".into());
            return Err(NoPage::refused(Code::NoCheckpoints, format!("cannot read the changes of {why}")));
        }
        let (known, none) = (shards_of(&since.shards), ShardSet::from_iter([]));
        let reader = ChangesReader {
            selector,
            unmatched,
            checkpoints: VecDeque::new(),
            names: None,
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
        let since = Mark { epoch: *epoch, at_us: *at_us };
        let has_names = reader.selector.has_names();
        let past = if has_names { history.past(since, until) } else { None };
        match history.changes(type_id, &reader.selector.layout, since, until) {
            Some(checkpoints) if !reader.known.is_empty() && past.is_some() == has_names => {
                reader.names = past.map(Names::new);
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

impl ChangesReader {
    /// Reads one chunk of the checkpoints. Returns `None` after the last.
    fn step(&mut self) -> Result<Option<Batch>, Error> {
        let ChangesReader { selector, unmatched, checkpoints, names, known, stayed, .. } = self;
        if let Some(names) = names.as_mut().filter(|names| names.is_busy()) {
            return names.step(selector).map(Some);
        }
        let is_last = checkpoints.len() == 1;
        let Some(checkpoint) = checkpoints.front_mut() else { return Ok(None) };
        let mut batch = Batch::default();
        let is_more = checkpoint.step(|seen| match seen {
            Seen::Removed(key) if stayed.has(key) => {
                batch.deleted.push((key, names.as_mut().map(|names| names.deleted(key)).unwrap_or_default()));
            }
            Seen::Actor { key, .. } if known.has(key) => {
                let matches = selector.send(seen, &mut batch.rows);
                if !matches && *unmatched {
                    batch.unmatched.push((key, if names.is_some() { selector.name(seen) } else { String::new() }));
                }
                if let Some(names) = names.as_mut().filter(|_| !is_last) {
                    names.changed(key, selector.name(seen));
                }
            }
            Seen::Removed(_) | Seen::Actor { .. } => {}
        })?;
        if !is_more {
            checkpoints.pop_front();
        }
        let Some(names) = names else { return Ok(Some(batch)) };
        names.hold(batch, (!is_more).then_some(checkpoints.len()));
        Ok(Some(Batch::default()))
    }

    /// Reads one chunk of the table of the shards that are reset. Returns `None` after the last.
    fn step_reset(&mut self, page: &mut Page) -> Result<Option<Batch>, Error> {
        let Some((shards, scan, is_told)) = &mut self.reset else { return Ok(None) };
        if !std::mem::replace(is_told, true) {
            page.parts.push(Part::Reset(ranges(shards.iter().map(|shard| shard as u32))));
        }
        let mut batch = Batch::default();
        let is_more = scan.step(|seen| {
            if shards.has(seen.key()) {
                self.selector.send(seen, &mut batch.rows);
            }
        })?;
        if !is_more {
            self.reset = None;
        }
        Ok(Some(batch))
    }
}

impl Pages for ChangesReader {
    fn fill(&mut self, page: &mut Page) -> Result<bool, NoPage> {
        let mut bytes = 0;
        for () in chunks_of_page() {
            let batch = match self.step() {
                Ok(Some(batch)) => Some(batch),
                Ok(None) => self.step_reset(page)?,
                // A repair writes a new full checkpoint and never restores an old one, so a retry would fail forever.
                Err(Error::Damaged(damage)) => {
                    tracing::debug!("a change feed continues with the whole table: {damage}");
                    self.checkpoints.clear();
                    self.names = None;
                    let shards = shards_of(&self.position.shards);
                    let table = self.fallback.take().filter(|_| !shards.is_empty());
                    self.reset = table.map(|scan| (shards, scan, false));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            self.selector.check()?;
            let Some(batch) = batch else {
                page.position = Some(self.position.clone());
                return Ok(false);
            };
            bytes += batch.append_to(page);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(true)
    }
}
