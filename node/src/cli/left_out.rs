//! Finds the data that `storage export` or `storage import` leaves out.

use ringhold_actor::outbox::shard_of;
use ringhold_cluster::state::{DeviceNumber, State};
use ringhold_kernels::checkpoint::Record;
use ringhold_storage::archive::Archived;
use ringhold_storage::checkpoints::{self, Checkpoints};

use super::output::counted;
use ringhold_node::membership::StoppedMember;
use ringhold_node::membership::chain::adopted;

/// Where everything is.
const REMEDY: &str = "`ringhold cluster backup` saves the whole running cluster, and `ringhold cluster recover` \
                      continues from this directory if the cluster has lost its quorum";

/// Lists the data that a file with these checkpoints lacks. `all` means that the file contains all of the node's
/// configured devices. `member` is the node's view of its cluster, if it has one and its log is readable.
///
/// A node that starts from the file alone gives the shards to its devices in turn. So the file has everything only if these have all shards, and
/// none has moved.
pub fn of_export(
    store: &Checkpoints,
    chosen: &[(String, u64)],
    all: bool,
    member: &Result<Option<StoppedMember>, String>,
) -> Result<Vec<String>, checkpoints::Error> {
    let mut lacks = Vec::new();
    if store.lost_syncs() > 0 {
        lacks.push("the newest checkpoints, which the disk may have lost".into());
    }
    for (device, epoch) in chosen {
        if store.needs_full(device) {
            lacks.push(format!("the changes on `{device}` after checkpoint {epoch}, which are damaged"));
        }
        let has = adopted(&store.about(&store.chain(device, *epoch)?[0])?);
        if !store.adoptions_after(device, has)?.is_empty() {
            lacks.push(format!("the actors that have moved to `{device}` since its checkpoint"));
        }
    }
    if !all {
        return Ok(lacks);
    }
    let copies = store.replicas();
    match member {
        Ok(Some(member)) => lacks.extend(of_shards(&member.known.state, &numbers(member), &copies)),
        _ if !copies.is_empty() => lacks.push(format!("replicas of {}", counted(copies.len() as u64, "other device"))),
        Err(why) if chosen.len() > 1 => lacks.push(format!("which device has which shards, if any have moved ({why})")),
        _ => {}
    }
    Ok(lacks)
}

/// Returns the node's configured devices, in the order in which they receive shards.
fn numbers(member: &StoppedMember) -> Vec<DeviceNumber> {
    member.devices.iter().map(|(_, number)| *number).collect()
}

fn of_shards(state: &State, own: &[DeviceNumber], copies: &[DeviceNumber]) -> Vec<String> {
    let owners = || (0..state.shards.len()).filter_map(|shard| Some((shard, state.owner_of(shard)?)));
    let others = owners().filter(|(_, owner)| !own.contains(owner)).count();
    let moved = owners().filter(|(shard, owner)| own.contains(owner) && own[shard % own.len()] != *owner).count();
    let mut lacks = Vec::new();
    if others > 0 {
        let held = copies.iter().filter(|device| state.shards_of(**device).next().is_some()).count();
        let held = match held {
            0 => "no replicas of them are here".into(),
            held => format!("the directory contains replicas of {}", counted(held as u64, "such device")),
        };
        lacks.push(format!("the actors in {}, which other devices own; {held}", counted(others as u64, "shard")));
    }
    // Where others have all shards, these have nothing that could be in the wrong place.
    if moved > 0 && others == 0 {
        lacks.push(format!("which device has which shards: {} moved between the node's devices", have(moved)));
    }
    lacks
}

fn have(shards: usize) -> String {
    format!("{} {}", counted(shards as u64, "shard"), if shards == 1 { "has" } else { "have" })
}

/// Lists the data that a node will lack if it starts with these newly imported checkpoints.
pub fn of_import(
    store: &Checkpoints,
    imported: &[Archived],
    member: &Result<Option<StoppedMember>, String>,
) -> Result<Vec<String>, checkpoints::Error> {
    let Ok(Some(member)) = member else { return Ok(Vec::new()) };
    let (state, mut lacks) = (&member.known.state, Vec::new());
    for Archived { device, epoch, at_us, .. } in imported {
        let Some((_, number)) = member.devices.iter().find(|(name, _)| name == device) else { continue };
        let mut elsewhere = 0;
        store.visit(device, *epoch, |_, record, _| {
            let has_moved = |key| state.owner_of(shard_of(key)) != Some(*number);
            elsewhere += u64::from(
                matches!(record, Record::Actor { id, .. } if has_moved(id.key) && !record.is_dispatcher_state()),
            );
            Ok::<_, checkpoints::Error>(())
        })?;
        if elsewhere > 0 {
            lacks.push(format!("{} of `{device}`, whose shards other devices own by now", counted(elsewhere, "actor")));
        }
        let since = state
            .shards_of(*number)
            .filter(|shard| u64::from(state.shards[*shard as usize].moved_s) > at_us / 1_000_000);
        match since.count() {
            0 => {}
            shards => {
                lacks.push(format!("the actors in {} moved to `{device}` after its checkpoint was made", have(shards)))
            }
        }
    }
    Ok(lacks)
}

/// Explains why a directory that contains only replicas is not exported.
pub fn only_copies(copies: u64) -> String {
    format!(
        "there is nothing to export but replicas of {}, which an export leaves out. {REMEDY}",
        counted(copies, "other device")
    )
}

/// Describes the omitted data, and how to get all of it.
pub fn text(what: &str, lacks: &[String]) -> String {
    format!("{what} lacks {}. {REMEDY}", lacks.join("; and "))
}
