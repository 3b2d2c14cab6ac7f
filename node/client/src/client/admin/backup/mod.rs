//! Backs up a running cluster into a directory.
//!
//! | file | content |
//! |---|---|
//! | `backup.json` | the manifest, with the checksums of all files. It is written last, so a directory without it is not a backup |
//! | `cluster.state` | the cluster's agreed state |
//! | `device-N.ckpt` | the newest checkpoint of device N, with every checkpoint that it builds on |
//!
//! [`ringhold_backup`] defines the format of the last two. The nodes pin all checkpoints at one moment, and the client downloads them.

#[doc(hidden)]
mod files;
mod manifest;
#[doc(hidden)]
mod staged;

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_backup::{AGREED, Sum, Writer};
use ringhold_wire::numbers::id_text;
use ringhold_wire::time::utc;
use ringhold_wire::wire;
use ringhold_wire::wire::admin::{BackupBegun, BackupDevice, Request, Response};

use super::{Admin, DeviceNumber, NodeNumber};
use crate::client::{self, Code, blocking, refusal};
use files::io_at;
#[doc(hidden)]
pub use files::{create_private, sync_directory, write_private};
#[doc(hidden)]
pub use manifest::{BadManifest, hex};
pub use manifest::{Contents, FORMAT, OfCluster, OfDevice, OfType, StateFile};
#[doc(hidden)]
pub use staged::StagedDirectory;

/// The name of the manifest.
pub const CONTENTS: &str = "backup.json";
/// The name of the file with the agreed state.
pub const STATE: &str = "cluster.state";

/// How long to wait for the nodes to release their pinned checkpoints. Otherwise the pins expire.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// Why no backup was made. The directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] client::Error),
    /// The directory contains files.
    #[error("{} already exists and is not empty: name an empty or a new directory", .0.display())]
    NotEmpty(PathBuf),
    /// A file or directory cannot be written.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl Error {
    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        match self {
            Error::Client(error) => error.code(),
            Error::NotEmpty(_) => Code::InvalidArgument,
            Error::Io { .. } => Code::LocalFile,
        }
    }
}

impl Admin {
    /// Backs up all actors, as of one moment, into a local directory that is absent or empty. The timeout applies to each request.
    ///
    /// Calls `progress` with the approximate total number of bytes and the number downloaded.
    pub async fn backup(&self, directory: impl AsRef<Path>, progress: impl FnMut(u64, u64)) -> Result<Contents, Error> {
        let staged = StagedDirectory::new(directory.as_ref())?;
        let send = |request, timeout| self.client.request(wire::Request::Cluster(request), timeout);
        let release = self.client.welcome().node.version;
        let contents = fetch_into(send, &release, self.time_left(), staged.path(), progress).await?;
        blocking(move || staged.publish(CONTENTS)).await?;
        Ok(contents)
    }
}

/// Returns the name of a device's file.
pub fn file_of(device: DeviceNumber) -> String {
    format!("device-{device}.ckpt")
}

/// Writes a backup into an empty directory. `send` sends a request to a node of this `release`.
#[doc(hidden)]
pub async fn fetch_into<F: Future<Output = Result<wire::Response, client::Error>>>(
    send: impl Fn(Request, Duration) -> F,
    release: &str,
    timeout: Duration,
    directory: &Path,
    mut progress: impl FnMut(u64, u64),
) -> Result<Contents, Error> {
    // Slightly less than the client waits, so that the answer arrives in time.
    let within_ms = (timeout.as_millis() * 9 / 10).try_into().unwrap_or(u64::MAX);
    let mut restarts = 0;
    let (begun, sums) = loop {
        let wire::Response::Cluster(Response::BackupBegun(begun)) =
            send(Request::BackUp { within_ms }, timeout).await?
        else {
            return Err(protocol("unexpected response"));
        };
        let sums = download(|request| send(request, timeout), &begun, directory, &mut progress).await;
        let _ = send(Request::EndBackup { id: begun.id }, END_TIMEOUT).await;
        match sums {
            // Each attempt may find the damage of another device.
            Err(error) if has_lost_pin(&error) && restarts <= begun.devices.len() => {
                tracing::warn!("the backup starts over: {error}");
                restarts += 1;
                for path in begun.devices.iter().map(|device| directory.join(file_of(device.device))) {
                    if path.exists() {
                        fs::remove_file(&path).map_err(io_at("delete", &path))?;
                    }
                }
            }
            sums => break (begun, sums?),
        }
    };
    let state = Output::create(directory.join(STATE), AGREED)?.put(begun.state.clone()).await?.end().await?;
    let contents = describe(&begun, release, state, &sums)?;
    let mut manifest = create_private(&directory.join(CONTENTS))?;
    let text = contents.to_text();
    let written = blocking(move || manifest.write_all(text.as_bytes()).and_then(|()| manifest.sync_all())).await;
    written.map_err(io_at("write", &directory.join(CONTENTS)))?;
    Ok(contents)
}

/// Returns whether a pinned checkpoint is damaged, or its node is gone. The cluster then repairs the checkpoint or fails over.
fn has_lost_pin(error: &Error) -> bool {
    matches!(error.code(), Code::Storage | Code::Unavailable | Code::NotFound)
}

/// Downloads the files of all devices. The nodes take turns part by part, so that no node's pin expires for lack of requests.
async fn download<F: Future<Output = Result<wire::Response, client::Error>>>(
    send: impl Fn(Request) -> F,
    begun: &BackupBegun,
    directory: &Path,
    mut progress: impl FnMut(u64, u64),
) -> Result<BTreeMap<DeviceNumber, Sum>, Error> {
    let mut by_node: BTreeMap<NodeNumber, VecDeque<DeviceNumber>> = BTreeMap::new();
    for device in &begun.devices {
        by_node.entry(device.node).or_default().push_back(device.device);
    }
    // Each node with its remaining devices, and the open file of the first.
    let mut turns: VecDeque<_> = by_node.into_iter().map(|(node, devices)| (node, devices, None)).collect();
    let (total, mut done, mut sums) = (begun.devices.iter().map(|device| device.bytes).sum(), 0, BTreeMap::new());
    while let Some((node, mut devices, open)) = turns.pop_front() {
        let Some(&device) = devices.front() else { continue };
        let file: Output = match open {
            Some(file) => file,
            None => Output::create(directory.join(file_of(device)), device.into())?,
        };
        let open = match send(Request::BackupPart { id: begun.id, node, device, number: file.frames }).await? {
            wire::Response::Cluster(Response::BackupPart(Some(item))) => {
                done += item.len() as u64;
                progress(total, done);
                Some(file.put(item).await?)
            }
            wire::Response::Cluster(Response::BackupPart(None)) => {
                sums.insert(device, file.end().await?);
                devices.pop_front();
                None
            }
            _ => return Err(protocol("unexpected response")),
        };
        turns.push_back((node, devices, open));
    }
    // Nodes merge increments as they send them, so fewer bytes may have arrived than were announced.
    progress(total, done.max(total));
    Ok(sums)
}

/// Builds the manifest.
fn describe(
    begun: &BackupBegun,
    release: &str,
    state: Sum,
    sums: &BTreeMap<DeviceNumber, Sum>,
) -> Result<Contents, Error> {
    let device = |about: &BackupDevice| {
        let BackupDevice { device: number, node, checkpoint, .. } = *about;
        let sum = sums.get(&number)?;
        let (epoch, cut_at_us) = checkpoint.unzip();
        Some(OfDevice {
            number,
            name: about.name.clone(),
            kind: about.kind.clone(),
            node,
            epoch,
            cut_at_us,
            shards: about.shards.iter().map(|range| [range.start, range.end]).collect(),
            file: file_of(number),
            bytes: sum.bytes,
            crc32: hex(sum.crc32),
        })
    };
    Ok(Contents {
        format: FORMAT,
        cluster: OfCluster { name: begun.cluster_name.clone(), id: id_text(&begun.cluster_id) },
        release: release.into(),
        at: utc(begun.at_us),
        at_us: begun.at_us,
        hlc: Hlc::at_us(begun.at_us).0,
        held_us: begun.held_us,
        state: StateFile { file: STATE.into(), bytes: state.bytes, crc32: hex(state.crc32) },
        types: begun
            .types
            .iter()
            .map(|(name, hash)| OfType { name: name.clone(), layout_hash: format!("{hash:016x}") })
            .collect(),
        devices: begun.devices.iter().map(device).collect::<Option<_>>().ok_or_else(|| protocol("unknown device"))?,
    })
}

fn protocol(why: &str) -> Error {
    refusal(Code::Protocol, format!("cannot read the node's backup: {why}")).into()
}

/// A file that is being written. Its writes do not block the runtime.
struct Output {
    path: PathBuf,
    writer: Writer<BufWriter<File>>,
    frames: u64,
}

impl Output {
    fn create(path: PathBuf, owner: u32) -> Result<Output, Error> {
        let writer = Writer::begin(BufWriter::new(create_private(&path)?), owner).map_err(io_at("write", &path))?;
        Ok(Output { path, writer, frames: 0 })
    }

    async fn put(mut self, frame: Vec<u8>) -> Result<Output, Error> {
        self.frames += 1;
        blocking(move || self.writer.put(&frame).map_err(io_at("write", &self.path)).map(|()| self)).await
    }

    /// Ends the file, and makes it durable.
    async fn end(self) -> Result<Sum, Error> {
        let Output { path, writer, .. } = self;
        let end = move || -> io::Result<Sum> {
            let (out, sum) = writer.end()?;
            out.into_inner()?.sync_all()?;
            Ok(sum)
        };
        blocking(end).await.map_err(io_at("write", &path))
    }
}
