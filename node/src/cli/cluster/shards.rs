//! Where shards are, and moving them: `ringhold cluster shards`, `plan`, `rebalance` and `migrate`.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use ringhold_cluster::state::Ranges;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::super::Globals;
use super::super::connect;
use super::super::output::{Output, Table, number};
use crate::client::admin::report::setting;
use crate::client::admin::{MoveError, NodePlan, Owned, Rebalanced};
use crate::client::dynamic::ranges_json;
use crate::client::text::migration;
use crate::exit::{self, Failure};
use crate::progress::{Progress, Unit};

/// How often the progress of a migration is redrawn.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn shards(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let owned = admin.shards().await?;
        let status = admin.status().await?;
        let device = |owned: &Owned| status.devices.iter().find(|device| Some(device.number) == owned.device);
        let rows: Vec<Value> = owned
            .iter()
            .map(|o| {
                let node = device(o).map(|device| device.node);
                json!({"device": o.device, "node": node, "term": o.term, "shards": ranges_json(&o.shards)})
            })
            .collect();
        output.result(json!({"shards": rows}), || {
            let mut table = Table::new([">DEVICE", "NAME", ">NODE", ">SHARDS", ">TERM", "WHICH"]);
            for o in &owned {
                let (name, node) = device(o).map(|d| (d.name.clone(), d.node.to_string())).unwrap_or_default();
                table.row([
                    o.device.map_or("none".into(), |device| device.to_string()),
                    name,
                    node,
                    number(o.shards.iter().map(|range| u64::from(range.end - range.start)).sum()),
                    o.term.to_string(),
                    shortened(&o.shards),
                ]);
            }
            table.text()
        });
        Ok(exit::OK)
    })
}

/// The most ranges that are shown; `--json` has all.
const RANGES_SHOWN: usize = 8;

fn shortened(ranges: &[std::ops::Range<u32>]) -> String {
    let shown = Ranges(&ranges[..ranges.len().min(RANGES_SHOWN)]).to_string();
    if ranges.len() > RANGES_SHOWN { format!("{shown},…") } else { shown }
}

/// Shows the planned moves. The exit code is 1 if no node has a plan.
pub(super) fn plan(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let plans = admin.plan().await?;
        output.result(json!({"plans": plans}), || plans_text(&plans));
        Ok(if plans.iter().any(|of| of.plan.is_ok()) { exit::OK } else { exit::FAILED })
    })
}

fn plans_text(plans: &[NodePlan]) -> String {
    let each = plans.iter().map(|of| match &of.plan {
        Ok(plan) => format!("{plan}\n"),
        Err(why) => format!("node {}: no plan ({why})\n", of.node),
    });
    each.collect()
}

/// Makes the planned moves. The exit code is 1 unless all necessary moves were made.
pub(super) fn rebalance(globals: &Globals, yes: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let plans = admin.plan().await?;
        if !yes && plans.iter().flat_map(|of| &of.plan).any(|plan| !plan.moves.is_empty()) {
            output.confirm(&plans_text(&plans), "Move them?")?;
        }
        let shards = Cell::new((0, 0));
        let done = with_progress(&shards, admin.rebalance(plans, |total, moved| shards.set((total, moved)))).await?;
        output.result(&done, || rebalanced_text(&done));
        Ok(if done.is_complete() { exit::OK } else { exit::FAILED })
    })
}

fn rebalanced_text(done: &Rebalanced) -> String {
    let mut text: String = done.migrated.iter().map(|each| migration(each) + "\n").collect();
    if done.replanned > 0 {
        text.push_str(OTHERS_MOVE);
    }
    match (done.migrated.is_empty(), done.is_complete()) {
        (true, true) if done.replanned > 0 => text.push_str("there is nothing left to move\n"),
        (true, true) => text.push_str("there is nothing to move\n"),
        (true, false) => text.push_str("nothing was moved\n"),
        (false, _) => {}
    }
    if !done.is_complete() {
        text.push_str("What cannot be done:\n");
    }
    text.extend(done.obstacles.iter().map(|obstacle| format!("  - {obstacle}\n")));
    text.extend(done.unplanned.chunks(1).map(|of| format!("  - {}", plans_text(of))));
    text
}

const OTHERS_MOVE: &str = "another `rebalance` or `migrate`, or the cluster itself, was moving shards at the same time: the rest was planned again\n";

impl From<MoveError> for Failure {
    fn from(error: MoveError) -> Failure {
        let (context, cause) = (error.context(), Failure::from(error.cause));
        Failure { details: Some(json!({"migrated": error.migrated})), ..cause.and(&context) }
    }
}

/// Waits for moves, and shows their progress after a second. `shards` holds the total and the number moved.
async fn with_progress<T>(shards: &Cell<(u64, u64)>, moving: impl Future<Output = T>) -> T {
    let draw = async {
        loop {
            let (total, unit) = (shards.get().0, Unit { text: number, what: "shards moved" });
            let mut progress = Progress::new(total, unit, Duration::from_secs(1));
            // A new plan has another total.
            while shards.get().0 == total {
                progress.at(shards.get().1);
                sleep(REDRAW_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        biased;
        done = moving => done,
        never = draw => never,
    }
}

/// Parses ranges such as `0-63,128`.
fn shard_ranges(text: &str) -> Result<Vec<Range<u32>>, Failure> {
    let bad = || Failure::usage(format!("`{text}` names no shards: write numbers and ranges, 7 or 0-63,128-191"));
    let number = |text: &str| text.trim().parse::<u32>().ok().filter(|number| *number < u32::MAX);
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (number(first)?, number(last)?);
        (first <= last).then_some(first..last + 1)
    };
    text.split(',').map(|part| range(part).ok_or_else(bad)).collect()
}

const GOES_BACK: &str = "the cluster rebalances automatically, and may move them again: to keep shards where you put them, set \
                         `rebalance=manual`, or control the placement with `weights` or `affinity` (`ringhold cluster settings`)\n";

pub(super) fn migrate(globals: &Globals, shards: &str, to: u16, output: Output) -> Result<u8, Failure> {
    let shards = shard_ranges(shards)?;
    connect::run(globals, async |admin| {
        let total = shards.iter().map(|range| u64::from(range.end - range.start)).sum();
        let done = with_progress(&Cell::new((total, 0)), admin.migrate(shards, to)).await?;
        let is_auto = admin.status().await.is_ok_and(|status| setting(&status, "rebalance") == Some("auto"));
        output.result(json!({"migrated": done}), || {
            let note = if is_auto { GOES_BACK } else { "" };
            format!("{}\n{note}", migration(&done))
        });
        Ok(exit::OK)
    })
}
