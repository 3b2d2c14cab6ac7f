//! Opens a node's data directory, which may be damaged or incomplete.
//!
//! | damaged or missing | the node |
//! |---|---|
//! | the Raft log | does not start, because it would vote twice or found a second cluster |
//! | the checkpoints | starts, but its devices wait for a replica or for an operator |
//! | certificates | issues them again if it has the authority's key, and otherwise does not start |
//! | anything else | logs the damage, and starts |

use std::sync::Arc;

use ringhold_cluster::jobs::Blocking;
use ringhold_storage::blocks::{self, Reopening};
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_storage::dead_letters;
use ringhold_storage::folder::DataFolder;
use ringhold_storage::raft_log::{self, RaftLog};
use ringhold_wire::network::Network;
use ringhold_wire::tls::{Authority, Files, Identity, Role};

use super::{Error, Storage};
use crate::config::Config;
use crate::membership::{self, LastView};

impl Storage {
    /// Opens the data directory, and creates the files of a new one.
    pub fn open(config: &Config, network: &dyn Network) -> Result<Storage, Error> {
        let folder = DataFolder::open(&config.node.data_dir, || {
            let mut bytes = [0; 16];
            network.random(&mut bytes);
            bytes
        })?;
        folder.damage().iter().for_each(|damage| tracing::warn!("the data directory is damaged: {damage}"));
        let identity = identity(config, &folder, network)?;
        let letters = open_dead_letters(config, &folder)?;
        let path = folder.control_path();
        let control = RaftLog::open(Arc::new(Reopening::open_from_disk(&path).map_err(raft_log::Error::from)?), &path)?;
        let checkpoints =
            config.checkpoints.enabled.then(|| open_checkpoints(config, &folder, &control)).transpose()?;
        if checkpoints.is_none() && folder.checkpoints_path().exists() {
            tracing::warn!(
                "checkpoints are off (checkpoints.enabled): actors start without a state, and their changes are lost when \
                 the node stops. The checkpoints in the data directory are kept, and used once checkpoints are on again"
            );
        }
        if !membership::is_member(&control)? {
            membership::refuse_lost_log(&folder, checkpoints.as_ref())?;
        }
        Ok(Storage {
            checkpoints,
            jobs: Arc::new(Blocking),
            control: Arc::new(control),
            node_id: folder.node_id().to_string(),
            identity,
            dead_letters: Arc::new(letters),
            folder: Some(folder),
        })
    }
}

/// Opens the dead letters. A queue that is too damaged to open is moved aside.
fn open_dead_letters(config: &Config, folder: &DataFolder) -> Result<dead_letters::Store, Error> {
    let path = folder.dead_letters_path();
    if let Some(loss) = dead_letters::Store::silent_loss(&path) {
        tracing::error!("{loss}");
    }
    let open = || dead_letters::Store::open(&path, config.dead_letters.kept);
    match open() {
        Err(why) if why.is_damage() => {
            let aside = folder.set_aside(&path)?;
            tracing::error!("the node starts without its dead letters, which were moved to {}: {why}", aside.display());
            Ok(open()?)
        }
        opened => Ok(opened?),
    }
}

/// Opens the checkpoint store. If the store is too damaged to open and other nodes may have replicas, it is moved
/// aside. An empty store in the place of a lost one counts as damaged.
fn open_checkpoints(config: &Config, folder: &DataFolder, log: &RaftLog) -> Result<Checkpoints, Error> {
    if !folder.has_checkpoint_store() && membership::has_stored_devices(log)? {
        membership::record_store_damage(log, "the checkpoint store was missing or empty when the node started")?;
    }
    let open = || {
        let blocks = Arc::new(Reopening::open_from_disk(&folder.checkpoints_path())?);
        Checkpoints::open(blocks, checkpoints::Options { kept: config.checkpoints.kept as usize })
    };
    let why = match open() {
        Err(why @ (checkpoints::Error::Blocks(blocks::Error::Damaged { .. }) | checkpoints::Error::Foreign(_))) => why,
        opened => return Ok(opened?),
    };
    let has_replicas = |member: membership::StoppedMember| {
        member.known.state.devices.values().any(|device| device.replicas.iter().any(|node| *node != member.number))
    };
    if !membership::stopped_member(log)?.is_some_and(has_replicas) {
        return Err(why.into());
    }
    membership::record_store_damage(log, "the checkpoint store was too damaged to be opened")?;
    let aside = folder.set_aside(&folder.checkpoints_path())?;
    tracing::error!(
        "cannot open the checkpoint store, so it was moved to {}, and replicas replace it: {why}",
        aside.display()
    );
    Ok(open()?)
}

/// Loads the configured certificates, or else the certificates in the data directory.
fn identity(config: &Config, folder: &DataFolder, network: &dyn Network) -> Result<Identity, Error> {
    let (tls, own) = (&config.tls, folder.tls_path());
    // The configuration check has already refused a partial set.
    if let (Some(ca), Some(certificate), Some(key)) = (&tls.ca_file, &tls.certificate_file, &tls.key_file) {
        let files = Files { ca: ca.clone(), own: Some((certificate.clone(), key.clone())) };
        return Ok(Identity::load(files, Role::Node, network)?);
    }
    if folder.has_membership_file() {
        Authority::repair(&own, network).iter().for_each(|why| tracing::warn!("issued a certificate again: {why}"));
    }
    let load = || Identity::load(Files::node(&own), Role::Node, network);
    // The cluster would not trust a certificate of a new authority.
    if let Some(peer) = LastView::of(folder).and_then(|view| view.peers().into_iter().next())
        && let Err(why) = load()
        && why.is_damage()
    {
        return Err(Error::Failed(format!(
            "cannot load the node's certificate: {why}. To get new certificates, move {} away, and start the node with \
             `--join {peer} --token FILE`, where FILE has the output of `ringhold cluster token` on another node. Then copy \
             `ca.key` back, if it was there",
            own.display()
        )));
    }
    if !config.node.join.is_empty() && !own.join("ca.pem").exists() {
        return Err(Error::NoCertificates);
    }
    Authority::open_or_create(&own, network)?;
    Ok(load()?)
}
