//! `storage verify`: reads every file of a stopped node's data directory, and reports the damage.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Write, stderr};
use std::path::Path;
use std::sync::Arc;

use ringhold_storage::blocks::{self, ReadOnly};
use ringhold_storage::checkpoints::{self, Checkpoints, Found, Looked};
use ringhold_storage::dead_letters;
use ringhold_storage::folder::DataFolder;
use ringhold_storage::kernels::Kernels;
use ringhold_storage::raft_log::{self, RaftLog};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::Authority;
use serde_json::{Value, json};

use super::{Store, config_of_existing_directory, failed, json_of, on_disk, progress, row};
use crate::cli::Globals;
use crate::cli::output::{Output, Table, counted};
use crate::exit::{self, Failure};
use ringhold_node::membership::{LastView, has_stored_devices, refuse_lost_log, stopped_member};

pub(super) fn run(globals: &Globals, output: Output) -> Result<u8, Failure> {
    let config = config_of_existing_directory(globals)?;
    let folder = DataFolder::inspect(&config.node.data_dir).map_err(failed)?;
    let files = Arc::new(ReadOnly::open(&folder.checkpoints_path()).map_err(failed)?);
    let options = checkpoints::Options { kept: config.checkpoints.kept as usize };
    let store = &Store { checkpoints: Checkpoints::inspect_in(files.clone(), options).map_err(failed)?, folder };
    let total = store.checkpoints.manifests().iter().map(|manifest| manifest.bytes()).sum();
    let looked = store.checkpoints.verify(&mut progress(total, "read")).map_err(failed)?;
    let mut costs: Vec<String> = recoveries(store, &looked);
    costs.extend(store.checkpoints.verify_other_values().map_err(failed)?);
    costs.extend(files.check().map_err(failed)?);
    costs.extend(of_raft_log(store).unwrap_or_else(|why| Some(why.to_string())));
    costs.extend(of_other_files(&store.folder, config.tls.ca_file.is_none()).map_err(failed)?);
    let mut value = json_of(store, &looked);
    value["whole"] = costs.is_empty().into();
    value["costs"] = json!(costs);
    output.result(value, || {
        let mut table = Table::new(["DEVICE", ">EPOCH", "CUT AT (UTC)", "HOLDS", ">LANES", ">BYTES", "STATE"]);
        for found in &looked {
            let mut row = row(found);
            row[6] = found.damage.as_ref().map_or("whole".into(), |damage| format!("damaged: {}", damage.what));
            table.row(row);
        }
        if table.is_empty() { "no checkpoints are kept\n".into() } else { table.text() + &on_disk(store, &looked) }
    });
    // For programs, the list is the result.
    costs.iter().for_each(|cost| drop(writeln!(stderr(), "error: {cost}")));
    Ok(if costs.is_empty() { exit::OK } else { exit::FAILED })
}

/// Describes each device's loss in a recovery, if any, and whether older checkpoints are damaged.
fn recoveries(store: &Store, looked: &[Looked]) -> Vec<String> {
    let mut by_device: BTreeMap<&str, Vec<&Looked>> = BTreeMap::new();
    looked.iter().for_each(|found| by_device.entry(&found.device).or_default().push(found));
    let cost = |(device, looked): (&str, Vec<&Looked>)| {
        let whole = looked.iter().rposition(|found| found.damage.is_none());
        let newer = &looked[whole.map_or(0, |whole| whole + 1)..];
        let found = Found {
            checkpoint: whole.and_then(|whole| looked[whole].manifest.clone()),
            newest: looked.last().map(|found| found.epoch),
            newest_at_us: looked.last().and_then(|found| Some(found.manifest.as_ref()?.at_us)),
            passed_over: newer.iter().rev().filter_map(|found| found.damage.clone()).collect(),
            lost_syncs: store.checkpoints.lost_syncs(),
        };
        let older = whole.map_or(0, |whole| looked[..whole].iter().filter(|found| found.damage.is_some()).count());
        let older = (older > 0)
            .then(|| format!("Damaged, and older than the newest whole one: {}.", counted(older as u64, "checkpoint")));
        let texts: Vec<String> = found.cost().into_iter().chain(older).collect();
        (!texts.is_empty()).then(|| format!("{device}: {}", texts.join(" ")))
    };
    let mut costs: Vec<String> = by_device.into_iter().filter_map(cost).collect();
    if costs.is_empty() && store.checkpoints.lost_syncs() > 0 {
        costs.push(format!("the store has lost the last {} of its syncs", store.checkpoints.lost_syncs()));
    }
    costs
}

/// Describes the damage to the Raft log, or a loss that only that log reveals.
fn of_raft_log(Store { folder, checkpoints }: &Store) -> Result<Option<String>, Box<dyn std::error::Error>> {
    let path = folder.control_path();
    let files = Arc::new(ReadOnly::open(&path).map_err(raft_log::Error::from)?);
    let log = RaftLog::open(files.clone(), &path)?;
    if stopped_member(&log)?.is_none() {
        refuse_lost_log(folder, Some(checkpoints))?;
    }
    Ok(if has_stored_devices(&log)? && !folder.has_checkpoint_store() {
        Some("the checkpoints are lost. The node's devices will wait for a replica, or for `ringhold storage accept-loss`".into())
    } else if LastView::was_stored(&log)? && !folder.has_membership_file() {
        Some(format!("{} is missing, and can be rebuilt", folder.path().join("MEMBER").display()))
    } else {
        files.check().map_err(raft_log::Error::from)?
    })
}

/// Describes the damage to the files that hold neither actors nor the cluster's state.
fn of_other_files(folder: &DataFolder, uses_own_certificates: bool) -> Result<Vec<String>, blocks::Error> {
    let mut found = folder.damage().to_vec();
    found.extend(dead_letters::Store::check(&folder.dead_letters_path())?);
    if uses_own_certificates {
        found.extend(Authority::check(&folder.tls_path(), &RealNetwork).iter().map(ToString::to_string));
    }
    found.extend(["audit.log", "issued.log"].iter().filter_map(|name| of_json_lines(&folder.path().join(name))));
    found.extend(Kernels::new(folder.kernels_path()).check());
    Ok(found)
}

/// Names the first line of a log that is not JSON. A crash may have cut the last line short.
fn of_json_lines(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let mut lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let index = lines.position(|line| serde_json::from_slice::<Value>(line).is_err())?;
    Some(format!("line {} of {} is damaged", index + 1, path.display()))
}
