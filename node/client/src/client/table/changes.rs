//! Follows the changes of a table: polls each device in turn for the changes in its checkpoints since the cursor.
//!
//! Each shard belongs to the position of at most one device. When a shard leaves a device, it leaves that position
//! after its last changes there. Shards in no position are requested from all devices, and their owner first sends
//! their whole table. A device without shards does not fail over and may never answer again, so the follower drops its
//! position if it cannot be read.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::marker::PhantomData;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::actor::Actor;
use ringhold_actor::id::{FullKey, Key, SHARDS, fnv1a, shard_of};
use ringhold_actor::schema::Schema;
use ringhold_table::{Received, Rows, Selection};
use ringhold_wire::numbers::{DeviceNumber, ranges};
use ringhold_wire::wire::table::{self, Device, Part, Position, Read, Request, Response, Run};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    ActorRow, Cursor, DeviceReader, Feed, Lacking, PAGE_TIMEOUT, SNAPSHOT_WITHIN, TableError, Untyped, is_overloaded,
    typed,
};
use crate::client::{Client, Error};

/// How often the devices are asked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A node that takes longer to list the devices counts as away.
const DEVICES_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the nodes are told that the feed is still read, however slowly.
const KEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Where changes begin. As text it is `now`, `all` or a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// After the last checkpoint of each device.
    Now,
    /// With a copy of the whole table. [`Changes::ends_copy`] marks its end.
    Whole,
    /// Where an earlier reader had got to. If that is too long ago, or that reader had another filter, with the whole table.
    After(Cursor),
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Start, String> {
        match text {
            "now" => Ok(Start::Now),
            "all" | "whole" => Ok(Start::Whole),
            cursor => cursor.parse().map(Start::After),
        }
    }
}

/// An item of a change feed, from [`Changes::next`].
#[derive(Clone, Debug)]
pub enum Change {
    /// Actors that have changed, and match. An actor has one row for each checkpoint in which it changed, in their order.
    Rows(Rows),
    /// Actors that no longer exist, whatever the filter. See also [`Changes::keys`].
    Deleted(Vec<Key>),
    /// Actors that have changed and do not match, if [`Feed::unmatched`] asks for them.
    Unmatched(Vec<Key>),
    /// Forget the actors of these shards: all that match follow as rows.
    Reset(Shards),
    /// The [cursor](Changes::cursor) now covers all changes before this one.
    Progress,
    /// A device cannot be read. This is reported once, and the device's changes follow when it is back.
    Behind(Lacking),
}

/// Some of the shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shards(Vec<Range<u32>>);

impl Shards {
    /// Returns whether the actor with this key is in one of them.
    pub fn has(&self, key: Key) -> bool {
        let shard = shard_of(key) as u32;
        self.0.get(self.0.partition_point(|range| range.end <= shard)).is_some_and(|range| range.contains(&shard))
    }

    /// Returns their numbers, in order.
    pub fn ranges(&self) -> &[Range<u32>] {
        &self.0
    }

    /// Returns whether these are all shards of the cluster.
    pub fn is_all(&self) -> bool {
        self.0.iter().map(Range::len).sum::<usize>() == SHARDS
    }
}

/// The changes of a table, as they come.
pub struct Changes<A> {
    selection: Arc<Selection>,
    cursor: Cursor,
    filter_changed: bool,
    /// Whether the rows of some shards have yet to arrive, and whether the last change has ended that.
    is_copying: bool,
    ends_copy: bool,
    keys: Vec<FullKey>,
    queue: mpsc::Receiver<Result<Item, TableError>>,
    actor: PhantomData<fn() -> A>,
    _following: JoinSet<()>,
}

/// A change on its way from the follower.
struct Item {
    change: Change,
    /// The new cursor, if the cursor has advanced.
    cursor: Option<Cursor>,
    /// The text of the change's keys, if the node has sent it.
    names: Vec<String>,
}

impl Client {
    /// Returns the changes of the actors of a type.
    pub fn changes<A: Actor>(&self) -> Feed<A> {
        Feed::new(self.clone(), A::schema())
    }

    /// Like [`Client::changes`], for a type that is known only by its schema.
    pub fn changes_of(&self, schema: &Schema) -> Feed<Untyped> {
        Feed::new(self.clone(), schema.clone())
    }
}

impl<A> Feed<A> {
    /// Also reports the keys of actors that change and do not match the filter. A copy of a filtered table needs them.
    pub fn unmatched(mut self) -> Self {
        self.unmatched = true;
        self
    }

    /// Asks each device for no changes, to find a refusal that [`Changes::next`] would report later. Skips unavailable devices.
    #[doc(hidden)]
    pub async fn check(&self) -> Result<(), TableError> {
        let mut reads = JoinSet::new();
        for (device, _) in list_devices(&self.from).await?.iter().filter(|(_, owns_shards)| *owns_shards) {
            let read =
                Read::Changes { since: Position::default(), wanted: Vec::new(), from_now: true, unmatched: false };
            let mut reader = DeviceReader::new(&self.from, device, Vec::new(), &self.query, read);
            reads.spawn(async move {
                while reader.page().await?.is_some() {}
                Ok(())
            });
        }
        while let Some(Ok(read)) = reads.join_next().await {
            match read {
                Err(TableError::Client(error)) if error.is_final() && !is_overloaded(&error) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Begins to follow the changes. From [`Start::Now`], none is missed that is made after this has returned.
    ///
    /// # Errors
    /// If the query is invalid, or the cursor belongs to another table. With [`Start::Now`], also if a device cannot be
    /// read.
    pub async fn start(self, start: Start) -> Result<Changes<A>, TableError> {
        let (selection, table::Query { type_id, tenant, .. }) = (self.checked()?, self.query.clone());
        let filter_hash = fnv1a(self.query.filter.as_deref().unwrap_or_default().trim().as_bytes());
        let filter_changed =
            matches!(&start, Start::After(cursor) if cursor.filter_hash().is_some_and(|hash| hash != filter_hash));
        let cursor = match &start {
            Start::After(cursor) if (cursor.type_id, &cursor.tenant) != (type_id, &tenant) => {
                let name = &self.schema.name;
                return Err(TableError::Cursor(format!(
                    "cannot resume: the cursor belongs to another actor type than `{name}`, or to another tenant. \
                     Use one cursor for each table"
                )));
            }
            Start::After(cursor) if !filter_changed => cursor.clone(),
            // Actors that match only the new filter may never change again, so the reader needs a new copy.
            Start::After(_) | Start::Now | Start::Whole => Cursor { type_id, tenant, devices: BTreeMap::new() },
        };
        let cursor = cursor.with_filter_hash(filter_hash);
        let (to, queue) = mpsc::channel(2);
        let Feed { from: client, query, unmatched, .. } = self;
        let (devices, behind) = (Vec::new(), BTreeSet::new());
        let mut follower =
            Follower { client, query, unmatched, selection: selection.clone(), cursor, devices, behind, to };
        if matches!(start, Start::Now) {
            follower.skip_to_now().await?;
        }
        let (cursor, mut following) = (follower.cursor.clone(), JoinSet::new());
        let client = follower.client.clone();
        following.spawn(follower.run());
        following.spawn(async move {
            loop {
                sleep(KEEP_INTERVAL).await;
                let _ = client.ask_table(Request::KeepHistories, PAGE_TIMEOUT).await;
            }
        });
        let is_copying = !unknown_shards(&cursor).is_empty();
        Ok(Changes {
            selection,
            cursor,
            filter_changed,
            is_copying,
            ends_copy: false,
            keys: Vec::new(),
            queue,
            actor: PhantomData,
            _following: following,
        })
    }
}

impl<A> Changes<A> {
    /// Waits for the next change. The feed resumes automatically after a node or the connection fails. Delivery is at
    /// least once: changes since the last [`Change::Progress`] may then be repeated, in order.
    ///
    /// # Errors
    /// If a node refuses the query, or the client is closed. No more changes come then.
    pub async fn next(&mut self) -> Result<Change, TableError> {
        let Item { change, cursor, names } = self.queue.recv().await.ok_or(Error::Closed)??;
        self.keys.clear();
        if let Change::Deleted(keys) | Change::Unmatched(keys) = &change {
            let (of, mut names) = (self.selection.key_type(), names.into_iter());
            for key in keys {
                let named = names.next().and_then(|name| of.parse(&name).ok()).filter(|full| full.key == *key);
                self.keys.push(named.unwrap_or_else(|| of.without_text(*key)));
            }
        }
        if let Some(cursor) = cursor {
            self.cursor = cursor;
        }
        self.ends_copy =
            self.is_copying && matches!(change, Change::Progress) && unknown_shards(&self.cursor).is_empty();
        self.is_copying = matches!(change, Change::Reset(_)) || (self.is_copying && !self.ends_copy);
        Ok(change)
    }

    /// Returns the keys of the last change, if that was [`Change::Deleted`] or [`Change::Unmatched`]. `Text` and `Uuid` keys have
    /// their text if `_name` is among the columns.
    pub fn keys(&self) -> &[FullKey] {
        &self.keys
    }

    /// Returns whether the last change was the [`Change::Progress`] that completes a copy: the reader has now received
    /// every matching actor. That happens once after [`Start::Whole`], and again after later [resets](Change::Reset).
    pub fn ends_copy(&self) -> bool {
        self.ends_copy
    }

    /// Returns whether the feed began with the whole table because its cursor came from a feed with another filter.
    pub fn filter_changed(&self) -> bool {
        self.filter_changed
    }

    /// Returns the position from which to resume: see [`Change::Progress`].
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns the columns of the rows.
    pub fn selection(&self) -> &Arc<Selection> {
        &self.selection
    }
}

impl<A: Actor> Changes<A> {
    /// Converts the rows of a change to the actor's own type. [`Rows::full_key`] has the text of their keys.
    ///
    /// # Errors
    /// If only some columns were asked for.
    pub fn typed(&self, rows: &Rows) -> Result<Vec<ActorRow<A>>, TableError> {
        typed(rows)
    }
}

/// Returns the shards that are in no position of a cursor.
fn unknown_shards(cursor: &Cursor) -> Vec<Run> {
    let mut is_known = vec![false; SHARDS];
    let known = cursor.devices.values().flat_map(|position| Run::unpack(&position.shards));
    known.for_each(|(shard, _)| is_known[shard] = true);
    Run::pack((0..SHARDS).filter(|shard| !is_known[*shard]).map(|shard| (shard, 0)))
}

/// Returns all devices, each with whether it owns shards.
async fn list_devices(client: &Client) -> Result<Vec<(Device, bool)>, TableError> {
    match client.ask_table(Request::Devices, DEVICES_TIMEOUT).await? {
        Response::Devices(devices) => Ok(devices),
        _ => Err(client.broken("a list of devices")),
    }
}

/// The task that asks the devices.
struct Follower {
    client: Client,
    query: table::Query,
    unmatched: bool,
    selection: Arc<Selection>,
    cursor: Cursor,
    /// The devices of the last round, each with whether it owns shards, and the devices that could not be read.
    devices: Vec<(Device, bool)>,
    behind: BTreeSet<DeviceNumber>,
    to: mpsc::Sender<Result<Item, TableError>>,
}

impl Follower {
    async fn run(mut self) {
        let Err(error) = self.follow().await;
        let _ = self.to.send(Err(error)).await;
    }

    async fn follow(&mut self) -> Result<Infallible, TableError> {
        loop {
            let began = Instant::now();
            match self.round().await {
                Err(TableError::Client(error)) if !error.is_final() || is_overloaded(&error) => {
                    for (device, _) in self.devices.clone() {
                        self.fall_behind(&device, error.to_string()).await?;
                    }
                }
                ended => ended?,
            }
            sleep_until(began + POLL_INTERVAL).await;
        }
    }

    async fn round(&mut self) -> Result<(), TableError> {
        for (device, owns_shards) in self.devices().await? {
            match self.read(&device, false).await {
                Ok(has_moved_on) => {
                    self.behind.remove(&device.number);
                    if has_moved_on {
                        self.send(Change::Progress, Some(self.cursor.clone())).await?;
                    }
                }
                Err(TableError::Incomplete(_)) if !owns_shards => {
                    self.cursor.devices.remove(&device.number);
                    self.behind.remove(&device.number);
                }
                Err(TableError::Incomplete(lacking)) => {
                    self.fall_behind(&device, lacking.into_iter().map(|lacking| lacking.why).collect()).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes the present position of every shard.
    async fn skip_to_now(&mut self) -> Result<(), TableError> {
        let until = Instant::now() + SNAPSHOT_WITHIN;
        loop {
            let (began, mut lacking) = (Instant::now(), Vec::new());
            for (device, _) in self.devices().await? {
                if unknown_shards(&self.cursor).is_empty() {
                    break;
                }
                match self.read(&device, true).await {
                    Err(TableError::Incomplete(of_device)) => lacking.extend(of_device),
                    read => drop(read?),
                }
            }
            if unknown_shards(&self.cursor).is_empty() {
                return Ok(());
            }
            if Instant::now() >= until {
                let waited = Error::Timeout { doing: "the changes of devices that are busy", waited: SNAPSHOT_WITHIN };
                return Err(if lacking.is_empty() { waited.into() } else { TableError::Incomplete(lacking) });
            }
            sleep_until(began + POLL_INTERVAL).await;
        }
    }

    /// Returns the devices that own shards or have some in their position, and forgets the positions of removed
    /// devices.
    async fn devices(&mut self) -> Result<Vec<(Device, bool)>, TableError> {
        let devices = list_devices(&self.client).await?;
        self.cursor.retain_devices(|number| devices.iter().any(|(device, _)| device.number == number));
        let had_some =
            |device: &Device| self.cursor.devices.get(&device.number).is_some_and(|at| !at.shards.is_empty());
        self.devices = devices.into_iter().filter(|(device, owns)| *owns || had_some(device)).collect();
        Ok(self.devices.clone())
    }

    /// Returns the shards in the position of a device.
    fn shards_of(&self, device: &Device) -> Vec<Range<u32>> {
        let runs = self.cursor.devices.get(&device.number).map_or(&[][..], |position| &position.shards);
        ranges(Run::unpack(runs).map(|(shard, _)| shard as u32))
    }

    /// Reports once that a device cannot be read.
    async fn fall_behind(&mut self, device: &Device, why: String) -> Result<(), TableError> {
        match self.behind.insert(device.number) {
            true => self.send(Change::Behind(device.lacking(self.shards_of(device), why)), None).await,
            false => Ok(()),
        }
    }

    /// Forwards a device's new changes, or skips them. Returns whether the device's position has changed.
    async fn read(&mut self, device: &Device, from_now: bool) -> Result<bool, TableError> {
        let (since, wanted) =
            (self.cursor.devices.get(&device.number).cloned().unwrap_or_default(), unknown_shards(&self.cursor));
        if since.shards.is_empty() && wanted.is_empty() {
            return Ok(false);
        }
        let read = Read::Changes { since, wanted, from_now, unmatched: self.unmatched };
        let mut reader = DeviceReader::new(&self.client, device, self.shards_of(device), &self.query, read);
        let mut reached: Option<Position> = None;
        while let Some(page) = reader.page().await? {
            let mut names = Vec::new();
            for part in page.parts.into_iter().filter(|_| !from_now) {
                let change = match part {
                    Part::Rows(bytes) => {
                        let mut received = Received::new(bytes);
                        while !received.is_empty() {
                            let rows = self.client.take_rows(&mut received, &self.selection, u64::MAX)?;
                            self.send(Change::Rows(rows), None).await?;
                        }
                        continue;
                    }
                    Part::Deleted(keys) => Change::Deleted(keys.into_iter().map(Key).collect()),
                    Part::Unmatched(keys) => Change::Unmatched(keys.into_iter().map(Key).collect()),
                    Part::Names(of_next) => {
                        names = of_next;
                        continue;
                    }
                    Part::Reset(shards) => {
                        // If their table breaks off, they must be reset again, whichever checkpoints their owner has then.
                        let shards = Shards(shards);
                        for position in self.cursor.devices.values_mut() {
                            let stays = |(shard, _): &(usize, u32)| !shards.has(Key::of_shard(*shard as u32));
                            position.shards = Run::pack(Run::unpack(&position.shards).filter(stays));
                        }
                        self.send(Change::Reset(shards), Some(self.cursor.clone())).await?;
                        continue;
                    }
                };
                self.forward(Item { change, cursor: None, names: std::mem::take(&mut names) }).await?;
            }
            reached = page.position;
        }
        let reached = reached.ok_or_else(|| self.client.broken("the end of the changes"))?;
        let before = self.cursor.devices.insert(device.number, reached.clone());
        Ok(before.unwrap_or_default() != reached)
    }

    async fn send(&self, change: Change, cursor: Option<Cursor>) -> Result<(), TableError> {
        self.forward(Item { change, cursor, names: Vec::new() }).await
    }

    async fn forward(&self, item: Item) -> Result<(), TableError> {
        self.to.send(Ok(item)).await.map_err(|_| Error::Closed.into())
    }
}
