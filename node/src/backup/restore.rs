//! Restores a backup into a data directory.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use ringhold_actor::outbox::SHARDS;
use ringhold_actor::registry::Registry;
use ringhold_cluster::state::{Cluster, NewRevision, State, id_text};
use ringhold_storage::backup::{self, Sum};
use ringhold_storage::checkpoints::mismatches;
use ringhold_storage::folder::VERSION_FILE;
use ringhold_wire::network::{Network, RealNetwork};

use super::{Contents, DEVICES_MAX, Error, OfDevice, STATE, StagedDirectory, file_of, hex, io_at, read_manifest};
use crate::config::Config;
use crate::node::Storage;
use ringhold_node::membership as cluster;

/// A backup whose every byte has been read and verified, and whose actors this binary can run.
pub struct Verified {
    pub(super) folder: PathBuf,
    pub contents: Contents,
    pub(super) state: State,
    /// The source file whose types it was verified with.
    program: Option<NewRevision>,
}

/// A cluster that starts from a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// A new UUID.
    pub cluster: String,
    /// The configured name, or by default the name of the cluster that was backed up.
    pub name: String,
    pub data_dir: PathBuf,
}

/// Reads and verifies a whole backup. Calls `progress` with the total number of bytes and how many of them are done.
///
/// # Errors
/// If a file is missing or damaged, or this binary cannot run the backup's actors.
pub fn verify(folder: &Path, registry: &Registry, progress: &mut dyn FnMut(u64, u64)) -> Result<Verified, Error> {
    verify_files(folder, Some(registry), progress)
}

/// Like [`verify`]. Without a registry, this binary need not be able to run the backup's actors.
pub(crate) fn verify_files(
    folder: &Path,
    registry: Option<&Registry>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Verified, Error> {
    let (contents, state) = read_state(folder)?;
    // The node adds one configured device.
    if registry.is_some() && state.devices.len() >= DEVICES_MAX {
        return Err(Error::TooManyDevices(state.devices.len()));
    }
    let (total, mut before) = (bytes_of(&contents), 0);
    for device in &contents.devices {
        verify_device(folder, device, registry, &mut |done| progress(total, before + done))?;
        before += device.bytes;
    }
    let program =
        registry.and_then(|registry| NewRevision::of(registry, "cluster restore".into(), RealNetwork.wall_us()));
    Ok(Verified { folder: folder.into(), contents, state, program })
}

/// Reads and verifies a backup's manifest and agreed state.
pub(crate) fn read_state(folder: &Path) -> Result<(Contents, State), Error> {
    let contents = read_manifest(folder)?;
    let path = folder.join(STATE);
    let (sum, agreed) =
        backup::read_agreed(&mut open(&path)?).map_err(|source| Error::File { path: path.clone(), source })?;
    same(&path, sum, contents.state.bytes, &contents.state.crc32)?;
    let state = State::from_bytes(&agreed).map_err(|why| Error::State { path: path.clone(), why })?;
    let other = |what: &str| Error::OtherState { path: path.clone(), what: what.into() };
    if state.cluster.as_ref().is_none_or(|cluster| id_text(&cluster.id) != contents.cluster.id) {
        return Err(other("their ids differ"));
    }
    if !state.devices.keys().eq(contents.devices.iter().map(|device| &device.number)) {
        return Err(other("their devices differ"));
    }
    if state.shards.len() != SHARDS {
        return Err(other(&format!("it has {} shards, and this build has {SHARDS}", state.shards.len())));
    }
    Ok((contents, state))
}

fn verify_device(
    folder: &Path,
    device: &OfDevice,
    registry: Option<&Registry>,
    progress: &mut dyn FnMut(u64),
) -> Result<(), Error> {
    let path = folder.join(file_of(device.number));
    let found = backup::look(&mut open(&path)?, device.number, progress)
        .map_err(|source| Error::File { path: path.clone(), source })?;
    same(&path, found.sum, device.bytes, &device.crc32)?;
    if found.mark.map(|mark| mark.epoch) != device.epoch {
        return Err(Error::OtherState { path, what: "its checkpoint differs".into() });
    }
    let mismatches = registry.map(|registry| mismatches(&found.types, registry)).unwrap_or_default();
    if !mismatches.is_empty() {
        return Err(Error::Types { device: device.number, name: device.name.clone(), mismatches });
    }
    Ok(())
}

pub(super) fn bytes_of(contents: &Contents) -> u64 {
    contents.devices.iter().fold(0, |sum, device| sum.saturating_add(device.bytes))
}

pub(super) fn open(path: &Path) -> Result<BufReader<File>, Error> {
    match File::open(path) {
        Ok(file) => Ok(BufReader::new(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::Missing(path.into())),
        Err(error) => Err(io_at("read", path)(error)),
    }
}

/// Checks that a file is the one that was written with the others.
fn same(path: &Path, found: Sum, bytes: u64, crc32: &str) -> Result<(), Error> {
    let found = (found.bytes, hex(found.crc32));
    let told = (bytes, crc32.to_string());
    if found == told { Ok(()) } else { Err(Error::OtherFile { path: path.into(), found, told }) }
}

impl Verified {
    /// Restores the backup into the configured data directory, which must be absent or empty. A node that starts with
    /// that directory is the first of a new cluster.
    ///
    /// # Errors
    /// Nothing was created.
    pub fn restore(
        &self,
        config: &Config,
        network: &dyn Network,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Restored, Error> {
        if !config.checkpoints.enabled {
            return Err(Error::NoCheckpoints);
        }
        if !config.node.join.is_empty() {
            return Err(Error::Joins);
        }
        let staged = StagedDirectory::for_node(&config.node.data_dir)?;
        let mut there = config.clone();
        there.node.data_dir = staged.path().into();
        let mut id = [0; 16];
        network.random(&mut id);
        let name = match config.node.cluster == Config::default().node.cluster {
            true => self.contents.cluster.name.clone(),
            false => config.node.cluster.clone(),
        };
        let mut state = self.state.clone().for_new_cluster(Cluster { id, name: name.clone() });
        state.begin_with_program(self.program.clone());
        {
            let storage = Storage::open(&there, network)?;
            let store = storage.checkpoints.as_ref().ok_or(Error::NoCheckpoints)?;
            let (total, mut before) = (bytes_of(&self.contents), 0);
            for device in &self.contents.devices {
                let path = self.folder.join(file_of(device.number));
                let (number, term) = (device.number, state.devices[&device.number].term);
                backup::restore(store, number, term, &mut open(&path)?, &mut |done| progress(total, before + done))
                    .map_err(|source| Error::File { path: path.clone(), source })?;
                before += device.bytes;
            }
            cluster::restore(&storage.control, &state)?;
        }
        staged.publish(VERSION_FILE)?;
        Ok(Restored { cluster: id_text(&id), name, data_dir: config.node.data_dir.clone() })
    }
}
