//! Requests for tables of actors and for their changes, and the answers: see [`crate::wire::Request::Table`].
//!
//! The client reads each device separately, page by page. The node that it is connected to forwards each request to the node that runs
//! the device. Filters, orders and columns travel as text, and rows in the packed form of the crate `ringhold-table`.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringhold_actor::id::SHARDS;
use ringhold_actor::id::{TypeId, fnv1a};
use serde::{Deserialize, Serialize};

use super::{Code, Failed};
use crate::numbers::{DeviceNumber, NodeNumber, Ranges};

/// A request about tables, which may be repeated if its answer was lost. Snapshots and readers have random numbers, which only their client knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Takes a snapshot. If a device cannot take part, it is tried again for `within_ms`. The node sets `tenant`.
    Snapshot { within_ms: u64, tenant: u8 },
    /// Keeps a snapshot for another minute.
    Keep { snapshot: u64 },
    /// Releases a snapshot, and its readers.
    Close { snapshot: u64 },
    /// Keeps the histories of checkpoints, for a feed that is too slow to read each device often.
    KeepHistories,
    /// Lists the devices of the cluster.
    Devices,
    /// Begins to read a device, and returns the first page. The node sets `tenant`.
    Read { device: Device, query: Query, read: Read, tenant: u8 },
    /// Returns the page of a reader that has this number, from 1: the next, or the last once more.
    More { node: NodeNumber, reader: u64, page: u64 },
    /// The actors of the node that have not handled one of this client's broadcasts. It began with the message `first`, `age_ms` ago.
    BroadcastFailures { first: u64, age_ms: u64 },
    /// A request about the consumers of events. It is never forwarded.
    Events(super::events::Request),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Snapshot(Snapshot),
    Done,
    /// Each with whether it owns shards.
    Devices(Vec<(Device, bool)>),
    Page(Page),
    /// The device cannot be read now, for this reason. Unlike after a refusal, it is worth trying again.
    Unavailable(String),
    BroadcastFailures(Option<super::BroadcastFailures>),
    Events(super::events::Response),
}

/// A device, and the node that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub number: DeviceNumber,
    pub name: String,
    pub node: NodeNumber,
    pub node_name: String,
}

/// The actors of a cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: u64,
    /// Microseconds since the Unix epoch, by the leader's clock.
    pub at_us: u64,
    /// The devices that are in it, with their shards.
    pub devices: Vec<(Device, Vec<Range<u32>>)>,
    pub lacking: Vec<Lacking>,
}

/// Shards whose actors cannot be read, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lacking {
    /// The names of the device that owns them, and of its node.
    pub device: String,
    pub node: String,
    pub shards: Vec<Range<u32>>,
    /// For people. Programs use [`Lacking::code`].
    pub why: String,
    code: Code,
}

impl Device {
    /// Reports that these shards of the device are temporarily unreadable.
    pub fn lacking(&self, shards: Vec<Range<u32>>, why: String) -> Lacking {
        Lacking { device: self.name.clone(), node: self.node_name.clone(), shards, why, code: Code::Incomplete }
    }

    /// Reports that these shards are missing from a snapshot because of this failure.
    pub fn left_out(&self, shards: Vec<Range<u32>>, cause: Failed) -> Lacking {
        let code = if cause.code() == Code::NoCheckpoints { Code::NoCheckpoints } else { Code::Incomplete };
        Lacking { code, ..self.lacking(shards, cause.text) }
    }
}

impl Lacking {
    /// Returns [`Code::NoCheckpoints`] if the device can never be read as it is configured, and otherwise [`Code::Incomplete`].
    pub fn code(&self) -> Code {
        self.code
    }
}

impl fmt::Display for Lacking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 4;
        let Lacking { device, node, shards, .. } = self;
        write!(f, "device `{device}` of node `{node}`")?;
        if !shards.is_empty() {
            let count: usize = shards.iter().map(Range::len).sum();
            let shown = Ranges(&shards[..shards.len().min(SHOWN_MAX)]);
            let more = if shards.len() > SHOWN_MAX { ",…" } else { "" };
            write!(f, " ({count} of {SHARDS} shards: {shown}{more})")?;
        }
        write!(f, ": {}", self.why)
    }
}

/// The actors and columns to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub type_id: TypeId,
    /// The layout in which the client reads their states.
    pub state_hash: u64,
    /// The tenant whose actors they are; `None` for that of the client.
    pub tenant: Option<String>,
    pub filter: Option<String>,
    pub columns: Option<String>,
}

/// How to read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    /// Only counts them.
    Count { snapshot: u64 },
    /// With an order, each row follows its sort key.
    Rows { snapshot: u64, order: Option<String>, limit: u64 },
    /// The changes since a position, and then the whole table of the `wanted` shards that the device owns.
    Changes {
        since: Position,
        wanted: Vec<Run>,
        /// Starts at the current state of the wanted shards, without sending their rows.
        from_now: bool,
        /// Also reports actors that have changed and do not match the filter.
        unmatched: bool,
    },
}

/// The next portion of a reader's results. It may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub parts: Vec<Part>,
    /// How many actors have matched so far. With an order, the first page that has rows has the total.
    pub matched: u64,
    /// The reader that has the next page; `None` after the last.
    pub more: Option<u64>,
    /// On the last page of changes: the position that they have reached.
    pub position: Option<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    Rows(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Keys of actors.
    Deleted(Vec<u64>),
    Unmatched(Vec<u64>),
    /// The whole table of these shards follows.
    Reset(Vec<Range<u32>>),
    /// The text of each key in the next part, which is empty if it is unknown. Only types with `Text` or `Uuid` keys have it, and
    /// clients that do not know it cannot read their tables.
    Names(Vec<String>),
}

/// How far the changes of a device have been read: up to which checkpoint, and for which shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub epoch: u64,
    pub at_us: u64,
    pub shards: Vec<Run>,
}

/// Shards at equal distances, as they are dealt out, which have moved equally often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    first: u16,
    step: u16,
    count: u16,
    /// Changes whenever a shard moves, so it shows that one has left and come back.
    generation: u32,
}

impl Run {
    /// Packs shards with their generations.
    pub fn pack(shards: impl IntoIterator<Item = (usize, u32)>) -> Vec<Run> {
        let mut runs: Vec<Run> = Vec::new();
        for (shard, generation) in shards {
            let shard = shard as u16;
            match runs.last_mut().filter(|run| run.generation == generation) {
                Some(run) if run.count == 1 && shard > run.first => (run.step, run.count) = (shard - run.first, 2),
                Some(run) if run.first + run.step * run.count == shard => run.count += 1,
                _ => runs.push(Run { first: shard, step: 0, count: 1, generation }),
            }
        }
        runs
    }

    /// Returns the shards with their generations. Numbers that are no shards are left out.
    pub fn unpack(runs: &[Run]) -> impl Iterator<Item = (usize, u32)> {
        let each = |run: &Run| {
            let Run { first, step, count, generation } = *run;
            (0..usize::from(count)).map(move |at| (usize::from(first) + usize::from(step) * at, generation))
        };
        runs.iter().flat_map(each).take(SHARDS).filter(|(shard, _)| *shard < SHARDS)
    }
}

/// The position from which a change feed continues. As text it is one word of ASCII.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The table that the cursor belongs to.
    #[doc(hidden)]
    pub type_id: TypeId,
    #[doc(hidden)]
    pub tenant: Option<String>,
    #[doc(hidden)]
    pub devices: std::collections::BTreeMap<DeviceNumber, Position>,
}

/// Begins a cursor's text, and names its format.
const CURSOR: &str = "c1.";
/// The entry of [`Cursor::devices`] whose epoch is the hash of the feed's filter. No device has this number. Earlier
/// releases take the entry for a removed device and drop it, so they can resume from these cursors.
const FILTER_ENTRY: DeviceNumber = DeviceNumber::MAX;

#[doc(hidden)]
impl Cursor {
    /// Returns the hash of the feed's filter. `None` in a cursor of an earlier release, which did not record it.
    pub fn filter_hash(&self) -> Option<u64> {
        self.devices.get(&FILTER_ENTRY).map(|entry| entry.epoch)
    }

    /// Records the hash of the feed's filter.
    pub fn with_filter_hash(mut self, hash: u64) -> Cursor {
        self.devices.insert(FILTER_ENTRY, Position { epoch: hash, ..Position::default() });
        self
    }

    /// Forgets the positions of the devices that no longer exist.
    pub fn retain_devices(&mut self, exists: impl Fn(DeviceNumber) -> bool) {
        self.devices.retain(|number, _| *number == FILTER_ENTRY || exists(*number));
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = super::encode(self).map_err(|_| fmt::Error)?;
        // A checksum takes the place of the length.
        let sum = fnv1a(&bytes[4..]) as u32;
        bytes[..4].copy_from_slice(&sum.to_le_bytes());
        write!(f, "{CURSOR}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Cursor, String> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let text = text.strip_prefix(CURSOR).ok_or(format!("not a cursor: a cursor begins with `{CURSOR}`"))?;
        let read = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (sum, value) = bytes.split_first_chunk()?;
            (u32::from_le_bytes(*sum) == fnv1a(value) as u32).then(|| super::decode(value).ok())?
        };
        read().ok_or_else(|| "the cursor is truncated or was modified: start again without it".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_disabled_checkpoints_make_a_missing_device_permanent() {
        let device = Device { number: 0, name: "cpu0".into(), node: 1, node_name: "a".into() };
        let permanent = device.left_out(Vec::new(), Failed::new(Code::NoCheckpoints, "off"));
        assert_eq!(permanent.code(), Code::NoCheckpoints);
        assert_eq!(permanent.to_string(), "device `cpu0` of node `a`: off");
        let temporary = device.left_out(Vec::new(), Failed::new(Code::Storage, "it makes no checkpoints now: full"));
        assert_eq!((temporary.code(), &*temporary.why), (Code::Incomplete, "it makes no checkpoints now: full"));
    }

    #[test]
    fn a_cursor_is_short_and_comes_back_whole_or_not_at_all() {
        let shards: Vec<_> = (1..SHARDS).step_by(3).map(|shard| (shard, u32::from(shard == 100))).collect();
        let position = Position { epoch: 9, at_us: 1 << 50, shards: Run::pack(shards.clone()) };
        assert!(Run::unpack(&position.shards).eq(shards));
        let cursor =
            Cursor { type_id: TypeId(7), tenant: None, devices: [(2, position)].into() }.with_filter_hash(u64::MAX);
        let text = cursor.to_string();
        assert!(text.len() < 104, "{text}");
        assert_eq!(format!("{text}\r\n").parse(), Ok(cursor));
        assert!((0..text.len()).all(|end| text[..end].parse::<Cursor>().is_err()));
    }

    #[test]
    fn a_cursor_of_an_earlier_release_is_read() {
        // The type 7, no tenant, and the device 2 with the epoch 9, the time 5 and no shards.
        let value = [7, 0, 1, 2, 9, 5, 0];
        let text = URL_SAFE_NO_PAD.encode([&(fnv1a(&value) as u32).to_le_bytes()[..], &value].concat());
        let devices = [(2, Position { epoch: 9, at_us: 5, shards: Vec::new() })].into();
        let expected = Cursor { type_id: TypeId(7), tenant: None, devices };
        assert_eq!(expected.filter_hash(), None);
        assert_eq!(format!("c1.{text}").parse(), Ok(expected));
    }

    #[test]
    fn a_cursor_keeps_its_filter_when_devices_are_removed() {
        let devices = [(2, Position::default())].into();
        let mut cursor = Cursor { type_id: TypeId(7), tenant: None, devices }.with_filter_hash(5);
        cursor.retain_devices(|_| false);
        assert_eq!((cursor.filter_hash(), cursor.devices.contains_key(&2)), (Some(5), false));
    }
}
