//! Takes a backup of a running cluster.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringhold_cluster::state::{NodeNumber, State, id_text, ranges};
use ringhold_kernels::hlc::Hlc;
use ringhold_storage::backup::{self, Sum, Writer};
use ringhold_wire::wire;
use ringhold_wire::wire::admin::{BackupBegun, BackupDevice, Request, Response};

use super::{
    Beside, CONTENTS, Contents, Error, FORMAT, OfCluster, OfDevice, OfType, STATE, StateFile, create, file_of, hex,
    io_at, write,
};
use crate::client::{self, Client};

/// How long the nodes have to release what they have pinned; later they do so by themselves.
const END_LIMIT: Duration = Duration::from_secs(1);

/// Backs up the cluster of the client's node into a folder that does not exist yet or is empty. `limit` applies to each
/// request to the node. Calls `progress` with the approximate number of bytes and how many of them are done.
///
/// # Errors
/// No backup was made, and the folder is unchanged.
pub async fn fetch(
    client: &Client,
    limit: Duration,
    folder: &Path,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Contents, Error> {
    let beside = Beside::new(folder)?;
    let node = async |request: Request, limit: Duration| client.request(wire::Request::Cluster(request), limit).await;
    let contents = fetch_into(&node, &client.welcome().node.version, limit, beside.path(), progress).await?;
    beside.take_place()?;
    Ok(contents)
}

/// Sends a request to a node, with a timeout.
pub(super) trait Requester: AsyncFn(Request, Duration) -> Result<wire::Response, client::Error> {}
impl<F: AsyncFn(Request, Duration) -> Result<wire::Response, client::Error>> Requester for F {}

/// Writes the files of a backup into an empty directory. `release` is that of the node.
pub(super) async fn fetch_into(
    client: &impl Requester,
    release: &str,
    limit: Duration,
    folder: &Path,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Contents, Error> {
    // Slightly less than the client waits, so that it gets an answer.
    let within_ms = limit.as_millis() as u64 * 9 / 10;
    let Response::BackupBegun(begun) = ask(client, limit, Request::BackUp { within_ms }).await? else {
        return Err(Error::Answer);
    };
    let fetched = fetch_all(client, release, limit, &begun, folder, progress).await;
    let _ = ask(client, END_LIMIT, Request::EndBackup { id: begun.id }).await;
    let contents = fetched?;
    write(&folder.join(CONTENTS), contents.to_text().as_bytes())?;
    Ok(contents)
}

async fn ask(client: &impl Requester, limit: Duration, request: Request) -> Result<Response, Error> {
    match client(request, limit).await? {
        wire::Response::Cluster(response) => Ok(response),
        _ => Err(Error::Answer),
    }
}

async fn fetch_all(
    client: &impl Requester,
    release: &str,
    limit: Duration,
    begun: &BackupBegun,
    folder: &Path,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Contents, Error> {
    let path = folder.join(STATE);
    let state = State::from_bytes(&begun.state).map_err(|why| Error::State { path: path.clone(), why })?;
    let sum = write_file(&path, backup::AGREED, |writer| writer.put(&begun.state))?;
    let state_file = StateFile { file: STATE.into(), bytes: sum.bytes, crc32: hex(sum.crc32) };

    // Fetch one device at a time from each node, and one part from each node in turn, so that no node waits long for
    // its next request.
    let mut nodes: BTreeMap<NodeNumber, VecDeque<&BackupDevice>> = BTreeMap::new();
    begun.devices.iter().for_each(|device| nodes.entry(device.node).or_default().push_back(device));
    let mut open: BTreeMap<NodeNumber, Fetching> = BTreeMap::new();
    let mut sums = BTreeMap::new();
    let (total, mut done) = (begun.devices.iter().map(|device| device.bytes).sum(), 0);
    while !nodes.is_empty() {
        let mut over = Vec::new();
        for (node, devices) in &mut nodes {
            let Some(device) = devices.front() else {
                over.push(*node);
                continue;
            };
            let fetching = match open.entry(*node) {
                std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
                std::collections::btree_map::Entry::Vacant(entry) => {
                    entry.insert(Fetching::begin(folder, device.device)?)
                }
            };
            let (id, number) = (begun.id, fetching.next);
            let part = Request::BackupPart { id, node: *node, device: device.device, number };
            let Response::BackupPart(part) = ask(client, limit, part).await? else { return Err(Error::Answer) };
            match part {
                Some(item) => {
                    done += item.len() as u64;
                    progress(total, done);
                    fetching.put(&item)?;
                }
                None => {
                    let whole = open.remove(node).expect("its device is being fetched");
                    sums.insert(device.device, whole.end()?);
                    devices.pop_front();
                }
            }
        }
        over.into_iter().for_each(|node| drop(nodes.remove(&node)));
    }
    // Nodes merge increments as they send them, so less may have arrived than was announced.
    progress(total, done.max(total));
    let cluster = state.cluster.as_ref().ok_or(Error::Answer)?;
    let types = state.types().into_iter();
    Ok(Contents {
        format: FORMAT,
        cluster: OfCluster { name: cluster.name.clone(), id: id_text(&cluster.id) },
        release: release.into(),
        at: crate::runtime::time::utc(begun.at_us),
        at_us: begun.at_us,
        hlc: Hlc::at_us(begun.at_us).0,
        held_us: begun.held_us,
        state: state_file,
        types: types
            .map(|((name, hash), _)| OfType { name: name.into(), layout_hash: format!("{hash:016x}") })
            .collect(),
        devices: begun.devices.iter().map(|device| of_device(&state, device, sums[&device.device])).collect(),
    })
}

fn of_device(state: &State, device: &BackupDevice, sum: Sum) -> OfDevice {
    let number = device.device;
    let about = &state.devices[&number].about;
    OfDevice {
        number,
        name: about.name.clone(),
        kind: about.kind.clone(),
        node: device.node,
        epoch: device.checkpoint.map(|(epoch, _)| epoch),
        cut_at_us: device.checkpoint.map(|(_, at_us)| at_us),
        shards: ranges(state.shards_of(number)).into_iter().map(|range| [range.start, range.end]).collect(),
        file: file_of(number),
        bytes: sum.bytes,
        crc32: hex(sum.crc32),
    }
}

/// Writes a whole file and makes it durable.
fn write_file(
    path: &Path,
    of: u32,
    fill: impl FnOnce(&mut Writer<BufWriter<File>>) -> std::io::Result<()>,
) -> Result<Sum, Error> {
    let file = create(path)?;
    let written = || {
        let mut writer = Writer::begin(BufWriter::new(file), of)?;
        fill(&mut writer)?;
        end(writer)
    };
    written().map_err(io_at("written", path))
}

fn end(writer: Writer<BufWriter<File>>) -> std::io::Result<Sum> {
    let (out, sum) = writer.end()?;
    out.into_inner().map_err(|e| e.into_error())?.sync_all()?;
    Ok(sum)
}

/// A device that is being fetched.
struct Fetching {
    path: PathBuf,
    writer: Writer<BufWriter<File>>,
    /// The number of the next item.
    next: u64,
}

impl Fetching {
    fn begin(folder: &Path, device: u16) -> Result<Fetching, Error> {
        let path = folder.join(file_of(device));
        let writer = Writer::begin(BufWriter::new(create(&path)?), device.into()).map_err(io_at("written", &path))?;
        Ok(Fetching { path, writer, next: 0 })
    }

    fn put(&mut self, item: &[u8]) -> Result<(), Error> {
        self.next += 1;
        self.writer.put(item).map_err(io_at("written", &self.path))
    }

    fn end(self) -> Result<Sum, Error> {
        end(self.writer).map_err(io_at("written", &self.path))
    }
}
