//! Where shards are, and moving them: `ringhold cluster shards`, `plan`, `rebalance` and `migrate`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use ringhold_cluster::placement;
use ringhold_cluster::state::Ranges;
use ringhold_wire::wire::admin::{Migrated, NodePlan, Owned, Request, Response};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::super::Globals;
use super::super::connect::{self, Connection};
use super::super::exit::{self, Failure};
use super::super::output::{Output, Table, bytes, counted, fine_span, number};
use super::{SHOWN_EVERY, another_answer, balance, status};
use crate::progress::{Progress, Unit};

pub(super) fn shards(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let Response::Shards(owned) = node.cluster(Request::Shards).await? else { return Err(another_answer()) };
        let status = status(node).await?;
        let device = |owned: &Owned| status.devices.iter().find(|device| Some(device.number) == owned.device);
        let rows: Vec<Value> = owned
            .iter()
            .map(|o| {
                let ranges: Vec<[u32; 2]> = o.shards.iter().map(|range| [range.start, range.end]).collect();
                let node = device(o).map(|device| device.node);
                json!({"device": o.device, "node": node, "term": o.term, "shards": ranges})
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

async fn plans(node: &Connection) -> Result<Vec<NodePlan>, Failure> {
    match node.cluster(Request::Plan).await? {
        Response::Plans(plans) => Ok(plans),
        _ => Err(another_answer()),
    }
}

/// Shows the planned moves. The exit code is 1 if no node has a plan.
pub(super) fn plan(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let plans = plans(node).await?;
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

/// How often a plan is made again because others move shards at the same time. Each time some of it is done.
const PLANS_MAX: u32 = 100;

/// Makes the planned moves. The exit code is 1 if not everything that is wanted could be done.
pub(super) fn rebalance(globals: &Globals, yes: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let mut plans = plans(node).await?;
        if !yes && moves(&plans).next().is_some() {
            output.confirm(&plans_text(&plans), "Move them?")?;
        }
        let (mut migrated, mut made_again) = (Vec::new(), 0);
        while let Err((to_do, why)) = make(node, &plans, &mut migrated).await {
            if made_again == PLANS_MAX || !has_moved(node, &to_do).await {
                return Err(broken_off(why, &to_do, &migrated));
            }
            plans = self::plans(node).await?;
            made_again += 1;
        }
        let obstacles: Vec<_> = plans.iter().flat_map(|of| &of.plan).flat_map(|plan| &plan.obstacles).collect();
        let missing: Vec<_> = plans.iter().filter(|of| of.plan.is_err()).collect();
        let is_done = obstacles.is_empty() && missing.is_empty();
        let value = json!({"migrated": migrated, "obstacles": obstacles, "plans": missing, "made_again": made_again});
        output.result(value, || {
            let mut text: String = migrated.iter().map(migrated_text).collect();
            if made_again > 0 {
                text.push_str(OTHERS_MOVE);
            }
            match (migrated.is_empty(), is_done) {
                (true, true) if made_again > 0 => text.push_str("there is nothing left to move\n"),
                (true, true) => text.push_str("there is nothing to move\n"),
                (true, false) => text.push_str("nothing was moved\n"),
                (false, _) => {}
            }
            if !is_done {
                text.push_str("What cannot be done:\n");
            }
            obstacles.iter().for_each(|obstacle| text.push_str(&format!("  - {obstacle}\n")));
            missing.iter().for_each(|of| text.push_str(&format!("  - {}", plans_text(&[(*of).clone()]))));
            text
        });
        Ok(if is_done { exit::OK } else { exit::FAILED })
    })
}

const OTHERS_MOVE: &str = "another `rebalance` or `migrate`, or the cluster itself, was moving shards at the same time: the rest was planned again\n";

fn moves(plans: &[NodePlan]) -> impl Iterator<Item = &placement::Move> {
    plans.iter().flat_map(|of| &of.plan).flat_map(|plan| &plan.moves)
}

/// Makes the moves of a plan, one after the other. Returns the first that fails, and why.
async fn make(
    node: &Connection,
    plans: &[NodePlan],
    migrated: &mut Vec<Migrated>,
) -> Result<(), (placement::Move, Failure)> {
    let mut moving = MigrationProgress::new(moves(plans).map(|to_do| u64::from(to_do.count())).sum());
    for to_do in moves(plans) {
        match moving.wait(node.migrate(to_do.shards.clone(), to_do.to)).await {
            Ok(done) => migrated.push(done),
            Err(why) => return Err((to_do.clone(), why)),
        }
    }
    Ok(())
}

/// Returns whether some shards of a move that failed are no longer where the plan had found them.
async fn has_moved(node: &Connection, to_do: &placement::Move) -> bool {
    let Ok(Response::Shards(owned)) = node.cluster(Request::Shards).await else { return false };
    let of_source = owned.into_iter().filter(|owned| owned.device == Some(to_do.from)).flat_map(|owned| owned.shards);
    let of_source: BTreeSet<u32> = of_source.flatten().collect();
    to_do.shards.iter().cloned().flatten().any(|shard| !of_source.contains(&shard))
}

/// Reports a failed move, after which no others are tried. The moves before it stand, and are listed.
pub fn broken_off(why: Failure, to_do: &placement::Move, migrated: &[Migrated]) -> Failure {
    let before: String = migrated.iter().map(migrated_text).collect();
    let before =
        if before.is_empty() { "nothing was moved before\n".into() } else { format!("before that:\n{before}") };
    let message = format!("{}\nwhile moving {to_do}\n{}", why.message, before.trim_end());
    Failure { message, details: Some(json!({"migrated": migrated})), ..why }
}

/// Shows how many shards have moved, if that takes longer than a second.
struct MigrationProgress {
    progress: Progress,
    moved: u64,
}

impl MigrationProgress {
    pub(super) fn new(shards: u64) -> MigrationProgress {
        let unit = Unit { text: number, what: "shards moved" };
        MigrationProgress { progress: Progress::new(shards, unit, Duration::from_secs(1)), moved: 0 }
    }

    /// Waits for one migration.
    async fn wait(&mut self, migration: impl Future<Output = Result<Migrated, Failure>>) -> Result<Migrated, Failure> {
        tokio::pin!(migration);
        loop {
            tokio::select! {
                biased;
                done = &mut migration => {
                    self.moved += done.as_ref().map_or(0, |done| u64::from(done.shards));
                    return done;
                }
                () = sleep(SHOWN_EVERY) => self.progress.at(self.moved),
            }
        }
    }
}

pub fn migrated_text(done: &Migrated) -> String {
    format!(
        "{} moved with {} in {}; they stood still for {}\n",
        counted(u64::from(done.shards), "shard"),
        bytes(done.bytes),
        fine_span(done.took_us * 1_000),
        fine_span(done.stood_us * 1_000)
    )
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

const GOES_BACK: &str = "the cluster rebalances by itself, and may move them again: to have shards stay where you put them, set \
                         `rebalance=manual`, or say what you want with `weights` or `affinity` (`ringhold cluster settings`)\n";

pub(super) fn migrate(globals: &Globals, shards: &str, to: u16, output: Output) -> Result<u8, Failure> {
    let shards = shard_ranges(shards)?;
    connect::run(globals, async |node: &Connection| {
        let mut moving = MigrationProgress::new(shards.iter().map(|range| u64::from(range.end - range.start)).sum());
        let done = moving.wait(node.migrate(shards, to)).await?;
        drop(moving);
        let is_auto = status(node).await.is_ok_and(|status| balance::mode(&status) == Some("auto"));
        output.result(json!({"migrated": done}), || {
            let note = if is_auto { GOES_BACK } else { "" };
            format!("{}{note}", migrated_text(&done))
        });
        Ok(exit::OK)
    })
}
