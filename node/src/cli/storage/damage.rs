//! The commands with which an operator lets a node continue after damage: `storage accept-loss` and `node rejoin`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold_storage::accepted_loss;
use ringhold_storage::folder::{self, DataFolder};
use ringhold_wire::network::{Network, RealNetwork};
use serde_json::json;

use super::{config_of_existing_directory, failed, member};
use crate::cli::Globals;
use crate::cli::output::Output;
use crate::exit::{self, Failure};
use ringhold_node::admin::audit::{Audit, By, Change};
use ringhold_node::membership::LastView;

/// How long `accept-loss` waits for the report of a running node, and how often it looks.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Records that a device may start from a replica that lacks committed data. The store is not opened, because the
/// waiting node has locked it.
pub(super) fn accept_loss(globals: &Globals, device: u16, yes: bool, output: Output) -> Result<u8, Failure> {
    let data_dir = config_of_existing_directory(globals)?.node.data_dir;
    if !yes {
        let what = format!(
            "If device {device} waits for an in-sync replica on this node, it will continue from the best remaining \
             replica. Acknowledged changes may be lost, even if a node that is down has them. Every node sets its \
             former copy aside."
        );
        output.confirm(&what, "Accept the loss?")?;
    }
    let what = json!({"AcceptLoss": {"device": device}});
    let change = Change::begin(Some(Arc::new(Audit::open(&data_dir))), RealNetwork.wall_us(), &By::Here, what);
    let recorded = accepted_loss::record(&data_dir, device);
    change.end(recorded.as_ref().map(drop).map_err(ToString::to_string));
    recorded.map_err(|why| failed(format!("cannot record the decision in {}: {why}", data_dir.display())))?;
    let (valid_s, report) = (accepted_loss::VALID_FOR.as_secs(), await_report(&data_dir, device));
    output.result(json!({"device": device, "valid_s": valid_s, "report": report}), || match &report {
        Some(report) => format!("{report}\n"),
        None => format!(
            "device {device} may continue with a loss, once, within the next {} minutes. The node's log reports when it does\n",
            valid_s / 60
        ),
    });
    Ok(exit::OK)
}

/// Returns the report of a node that is running, if the device continues in time.
fn await_report(data_dir: &Path, device: u16) -> Option<String> {
    let is_running = matches!(DataFolder::inspect(data_dir), Err(folder::Error::Locked { .. }));
    let began = Instant::now();
    loop {
        let report = accepted_loss::read_report(data_dir, device);
        if report.is_some() || !is_running || began.elapsed() >= REPORT_TIMEOUT {
            return report;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Replaces the Raft log of a stopped member by an empty one, which the cluster fills at the node's next start.
pub fn rejoin(globals: &Globals, yes: bool, output: Output) -> Result<u8, Failure> {
    let data_dir = config_of_existing_directory(globals)?.node.data_dir;
    let folder = DataFolder::open(&data_dir, || unreachable!("the folder is there, and has its id")).map_err(failed)?;
    let view = LastView::of(&folder).ok_or_else(|| {
        failed(format!(
            "cannot rejoin: {} has no intact file MEMBER, so the node's cluster is unknown. Remove the node from its cluster, \
             let it join with an empty data directory, and copy `tls/ca.key` there if this one has it. If it was the only node, \
             run `ringhold storage export`, and import the file into a new directory",
            data_dir.display()
        ))
    })?;
    if !view.can_rejoin() {
        return Err(Failure::usage(
            "cannot rejoin: the cluster has no quorum without this node. Run `ringhold cluster recover` instead, with `--also` \
             for the data directories of any other nodes",
        ));
    }
    if !yes && matches!(member(&folder), Ok(Ok(Some(_)))) {
        let what = "The node's Raft log can still be read. Without it, the node cannot vote before the others have a quorum again.";
        output.confirm(what, "Replace it?")?;
    }
    let audit = Arc::new(Audit::open(&data_dir));
    let change = Change::begin(Some(audit), RealNetwork.wall_us(), &By::Here, json!("Rejoin"));
    let prepared = view.prepare_rejoin(&folder);
    change.end(prepared.as_ref().map(drop).map_err(ToString::to_string));
    prepared.map_err(failed)?;
    output.result(json!({"peers": view.peers()}), || {
        format!(
            "start the node with `ringhold node start`: it rejoins its cluster at {}. Its former Raft log is in control.old\n",
            view.peers().join(", ")
        )
    });
    Ok(exit::OK)
}
