//! `cluster recover`.

use std::io::{Write, stderr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringhold_cluster::state::id_text;
use ringhold_storage::checkpoints;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Files, Identity, Role};
use serde_json::{Value, json};

use super::backup::progress_of;
use super::output::{Output, Table, counted, number};
use super::types::Types;
use super::{Globals, config, connect};
use crate::backup::{LeftDevice, NotRecovered, Remains, Survivors};
use crate::config::{Config, Format, Log};
use crate::exit::{self, Failure};
use ringhold_node::admin::audit::{Audit, By, Change};
use ringhold_node::membership::fence;
use ringhold_node::runtime::logs;
use ringhold_node::runtime::time::utc;

/// Recovers a cluster that has lost its quorum, from this node's data directory and those in `also`.
pub fn recover(globals: &Globals, also: &[PathBuf], yes: bool, types: Types, output: Output) -> Result<u8, Failure> {
    logs::start(&Log { level: logs::level_of_client(globals.verbose), format: Format::Text });
    let config = config::values(globals)?;
    if !config.checkpoints.enabled {
        return Err(Failure::usage("cannot recover a cluster on a node without checkpoints: set checkpoints.enabled"));
    }
    let folders: Vec<PathBuf> = [std::slice::from_ref(&config.node.data_dir), also].concat();
    // The other directories may have other settings, and the operator may decline. So every restore point stays.
    let survivors = Survivors::open(&folders, usize::MAX).map_err(failure)?;
    let registry = types.or_program_of(survivors.state())?;
    let remains = survivors.examine(&registry, &mut progress_of("read")).map_err(failure)?;
    check_running(&config, &remains)?;
    for path in remains.without_log().map(Path::display) {
        let _ = writeln!(
            stderr(),
            "warning: the Raft log in {path} is lost. The file MEMBER replaces it, and may lack the last changes of the cluster"
        );
    }
    let (left, missing) = (left_json(&remains), missing(&remains));
    if !yes {
        let asked = output.confirm(&left_text(&remains, &missing), "Recover the cluster from this data?");
        let details = json!({"left": left, "missing": missing}).as_object().cloned();
        asked.map_err(|why| Failure { details: details.map(Value::Object), ..why })?;
        // Nodes may have started while the question was open.
        check_running(&config, &remains)?;
    }
    let old = remains.cluster().1;
    let name = remains.cluster().0.to_string();
    let what = json!({"Recover": {"cluster": old, "folders": folders, "missing": missing}});
    let audit = Arc::new(Audit::open(&config.node.data_dir));
    let change = Change::begin(Some(audit), RealNetwork.wall_us(), &By::Here, what);
    let recovered = remains.recover(&RealNetwork, &mut progress_of("copied"));
    change.end(recovered.as_ref().map(drop).map_err(ToString::to_string));
    let recovered = recovered.map_err(failure)?;
    let has_authority = recovered.has_authority || config.tls.ca_file.is_some();
    let data_dir = recovered.data_dir.display().to_string();
    let value = json!({
        "data_dir": data_dir,
        "cluster": {"name": name, "id": recovered.cluster, "before": old},
        "node": recovered.node,
        "has_authority": has_authority,
        "left": left,
        "missing": missing,
    });
    output.result(value, || {
        let mut text = format!(
            "cluster `{name}` ({}) continues in {data_dir}: start its first node, now node {}, with `ringhold node start`\n",
            recovered.cluster, recovered.node
        );
        text.push_str(match has_authority {
            true => {
                "`ringhold cluster token` then makes tokens for other nodes, which join with empty data directories. They receive shards \
                 automatically, or with `rebalance=manual` through `ringhold cluster rebalance`\n"
            }
            false => {
                "The key of the cluster's authority (ca.key) is lost: clients keep working, but no node can join before the cluster has a new authority. \
                 See docs/certificates.md\n"
            }
        });
        text
    });
    Ok(exit::OK)
}

/// Refuses to replace a cluster whose quorum is reachable from this machine.
fn check_running(config: &Config, remains: &Remains) -> Result<(), Failure> {
    let files = match (&config.tls.ca_file, &config.tls.certificate_file, &config.tls.key_file) {
        (Some(ca), Some(certificate), Some(key)) => {
            Files { ca: ca.clone(), own: Some((certificate.clone(), key.clone())) }
        }
        _ => Files::node(&config.node.data_dir.join("tls")),
    };
    let identity = match Identity::load(files, Role::Node, &RealNetwork) {
        Ok(identity) => identity,
        // A certificate that has expired during the outage must not prevent the recovery.
        Err(why) => {
            let _ = writeln!(stderr(), "warning: cannot check whether nodes of the cluster are still running: {why}");
            return Ok(());
        }
    };
    let running = connect::runtime()?.block_on(fence::probe(Arc::new(RealNetwork), identity, remains.addresses()));
    remains.check_running(&running).map_err(failure)
}

fn failure(error: NotRecovered) -> Failure {
    let code = match error {
        NotRecovered::NoFolder(_)
        | NotRecovered::OtherCluster { .. }
        | NotRecovered::NotStarted { .. }
        | NotRecovered::QuorumReachable { .. }
        | NotRecovered::AlreadyRecovered { .. }
        | NotRecovered::HasMajority { .. } => exit::USAGE,
        NotRecovered::Checkpoints(checkpoints::Error::Types { .. }) => exit::REFUSED,
        _ => exit::FAILED,
    };
    Failure::new(code, error.to_string())
}

/// Returns the condition of a device's best replica.
fn state_of(device: &LeftDevice) -> &'static str {
    match &device.copy {
        None => "nothing left",
        Some(copy) if copy.damage.is_some() => "damaged",
        Some(copy) if copy.complete => "complete",
        Some(_) => "behind",
    }
}

fn left_text(remains: &Remains, missing: &[String]) -> String {
    let (name, id) = remains.cluster();
    let mut table = Table::new([">DEVICE", "NAME", "OF NODE", ">SHARDS", ">ACTORS", "CHECKPOINT (UTC)", "LEFT"]);
    for device in &remains.devices {
        let copy = device.copy.as_ref();
        let at_us = copy.and_then(|copy| copy.checkpoint).map(|(_, at_us)| at_us);
        table.row([
            device.number.to_string(),
            device.name.clone(),
            device.node.clone(),
            number(device.shards.into()),
            copy.map_or("-".into(), |copy| number(copy.actors)),
            at_us.map_or("-".into(), utc),
            state_of(device).into(),
        ]);
    }
    let missing = match missing {
        [] => "No committed data is missing, as far as the surviving nodes know.\n".into(),
        missing => missing.iter().map(|what| format!("Missing: {what}\n")).collect::<String>(),
    };
    let lost = match remains.lost_nodes().join(", ") {
        none if none.is_empty() => none,
        lost => format!(
            " The nodes that are not used here ({lost}) stop permanently when they reach the recovered cluster. Keep them stopped: \
             until then they could serve outdated data."
        ),
    };
    let replaced = remains.successors().next().map_or(String::new(), |successor| {
        let id = id_text(&successor.cluster);
        format!("This cluster was already recovered as cluster {id}. Recovering it again discards everything that was written there.\n")
    })
;
    format!(
        "The remains of cluster `{name}` ({id}):\n\n{}\n{missing}{replaced}\nDo this only if its quorum is \
         permanently lost.{lost}",
        table.text()
    )
}

/// Describes the data that the recovered cluster lacks.
fn missing(remains: &Remains) -> Vec<String> {
    let with_shards = remains.devices.iter().filter(|device| device.shards > 0);
    let lacks = |device: &LeftDevice| {
        let of = format!("device {} (`{}` of node {})", device.number, device.name, device.node);
        let shards = counted(device.shards.into(), "shard");
        match &device.copy {
            None => Some(format!(
                "all actors in the {shards} of {of}, which has no replica here. They restart with their initial state."
            )),
            Some(copy) if let Some(damage) = &copy.damage => Some(format!("some committed changes on {of}: {damage}")),
            Some(copy) if !copy.complete => Some(format!(
                "the last committed changes on {of}, whose replica here was not in sync{}.",
                copy.checkpoint.map_or(String::new(), |(_, at_us)| format!(": it is of {} UTC", utc(at_us)))
            )),
            Some(_) => None,
        }
    };
    with_shards.filter_map(lacks).collect()
}

fn left_json(remains: &Remains) -> Value {
    let device = |device: &LeftDevice| {
        let copy = device.copy.as_ref();
        json!({
            "number": device.number,
            "name": device.name,
            "node": device.node,
            "shards": device.shards,
            "actors": copy.map(|copy| copy.actors),
            "epoch": copy.and_then(|copy| copy.checkpoint).map(|(epoch, _)| epoch),
            "at_us": copy.and_then(|copy| copy.checkpoint).map(|(_, at_us)| at_us),
            "left": state_of(device),
        })
    };
    json!({"devices": remains.devices.iter().map(device).collect::<Vec<_>>(), "lost_nodes": remains.lost_nodes()})
}
