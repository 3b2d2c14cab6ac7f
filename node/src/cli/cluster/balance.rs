//! The distribution of shards and the balancer's work, for `cluster status` and `health cluster`.

use ringhold_cluster::balancer::{Balancing, FailedMove};
use ringhold_wire::wire::Verdict;
use ringhold_wire::wire::admin::{Balance, Status};
use serde_json::{Value, json};

use super::super::Globals;
use super::super::connect;
use super::super::output::{Output, counted, span};
use super::disks::{self, DiskHealth};
use super::{show, status_json, status_text};
use crate::client::admin::Admin;
use crate::client::admin::report::{over_share, setting, stopped_shards, verdict};
use crate::exit::Failure;

/// Shows the cluster's status.
pub(super) fn status(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let status = admin.status().await?;
        let balance = admin.balance().await.ok();
        let mut value = status_json(&status);
        value["rebalance"] = balance.as_ref().map_or(Value::Null, |balance| json!(balance));
        Ok(show(&status, output, value, &|| status_text(&status, &facts(&status, balance.as_ref()))))
    })
}

/// Returns whether all actors can be reached and no node has far more than its share, and the state of the disks.
pub async fn health(admin: &Admin) -> Result<(Verdict, DiskHealth), Failure> {
    let status = admin.status().await?;
    let (balance, disks, stopped) =
        tokio::join!(admin.balance(), disks::health(admin, &status), admin.stopped_devices());
    let mut reasons = verdict(&status, balance.as_ref().ok()).reasons;
    match stopped {
        Ok(stopped) => reasons.extend(stopped_shards(&status, &stopped)),
        Err(why) => reasons.push(format!("cannot find out whether all devices run: {why}")),
    }
    Ok((Verdict { ok: reasons.is_empty(), reasons }, disks))
}

/// Returns the lines about balancing in `cluster status`.
fn facts(status: &Status, balance: Option<&Balance>) -> Vec<(&'static str, String)> {
    let Some(mode) = setting(status, "rebalance") else { return Vec::new() };
    let balancing = balance.and_then(|balance| balance.balancing.as_ref()).filter(|_| mode == "auto");
    let doing = match balancing {
        Some(Balancing { moving: Some(each), planned, .. }) => match planned.len() {
            0 => format!(": {each}"),
            more => format!(": {each}; then {} more", counted(more as u64, "move")),
        },
        Some(Balancing { waits: Some(why), .. }) => format!(", waits: {why}"),
        Some(Balancing { planned, .. }) if !planned.is_empty() => {
            format!(": {} planned", counted(planned.len() as u64, "move"))
        }
        _ => String::new(),
    };
    let mut facts = vec![("balance", format!("{mode}{doing}"))];
    for FailedMove { from, to, why, times, again_ms } in balancing.iter().flat_map(|balancing| &balancing.failed) {
        facts.push((
            "failed",
            format!(
                "{} from device {from} to device {to}, tried again in {}: {why}",
                counted((*times).into(), "move"),
                span(*again_ms)
            ),
        ));
    }
    let overloaded = balance.iter().flat_map(|balance| &balance.shares).filter(|share| share.is_far_over);
    facts.extend(overloaded.map(|share| {
        let what_to_do = if mode == "auto" { "" } else { ": `ringhold cluster rebalance` spreads them" };
        ("uneven", format!("{}{what_to_do}", over_share(status, share)))
    }));
    facts
}

#[cfg(test)]
mod tests {
    use ringhold_wire::wire::admin::{Device, Node, NodeShare, Role, Setting};

    use super::*;

    #[test]
    fn one_node_with_nearly_all_shards_is_not_well_unless_they_are_about_to_move() {
        let setting = |value: &str| Setting { name: "rebalance".into(), value: value.into(), ..Setting::default() };
        let nodes = vec![Node { number: 3, name: "c".into(), heard_ms: Some(0), ..Node::default() }];
        let status =
            |mode| Status { agreed: true, nodes: nodes.clone(), settings: vec![setting(mode)], ..Status::default() };
        let shares = vec![NodeShare { node: 3, shards: 4096, share: 1365, is_far_over: true }];
        let of = |balancing| Balance { shares: shares.clone(), balancing: Some(balancing) };
        let manual = of(Balancing::default());
        let why = "node 3 (c) has 4,096 shards, and its share is 1,365";
        assert_eq!(verdict(&status("manual"), Some(&manual)), Verdict { ok: false, reasons: vec![why.into()] });
        let said = facts(&status("manual"), Some(&manual));
        assert_eq!(said[0], ("balance", "manual".into()));
        assert_eq!(said[1], ("uneven", format!("{why}: `ringhold cluster rebalance` spreads them")));
        let waits =
            of(Balancing { auto: true, waits: Some("node 2 is not responding".into()), ..Balancing::default() });
        assert!(verdict(&status("auto"), Some(&waits)).ok);
        assert_eq!(facts(&status("auto"), Some(&waits))[0].1, "auto, waits: node 2 is not responding");
        let failed = vec![FailedMove { from: 1, to: 2, why: "no".into(), times: 3, again_ms: 20_000 }];
        let fails = of(Balancing { auto: true, failed, ..Balancing::default() });
        assert!(!verdict(&status("auto"), Some(&fails)).ok);
    }

    #[test]
    fn a_cluster_is_not_well_while_learners_should_vote() {
        let reasons = |most: &str, roles: &[Role], draining: u32| {
            let node = |(number, role): (u32, &Role)| {
                let (name, draining) = (format!("n{number}"), number == draining);
                Node { number, name, role: *role, draining, heard_ms: Some(0), ..Node::default() }
            };
            let settings = vec![Setting { name: "voters_max".into(), value: most.into(), ..Setting::default() }];
            let nodes = (1..).zip(roles).map(node).collect();
            verdict(&Status { agreed: true, nodes, settings, ..Status::default() }, None).reasons
        };
        let three = [Role::Leader, Role::Learner, Role::Joining];
        let why = "the cluster has 1 of the 3 voters that it should have: nodes `n2`, `n3` vote once they answer and have caught up";
        assert_eq!(reasons("5", &three, 0), [why]);
        assert!(reasons("1", &three, 0).is_empty() && reasons("5", &three, 3).is_empty());
        assert!(reasons("5", &[Role::Leader, Role::Voter, Role::Voter, Role::Learner], 0).is_empty());
    }

    #[test]
    fn a_device_that_does_not_run_is_reported_once() {
        let node =
            |number, heard_ms| Node { number, name: format!("n{number}"), heard_ms, shards: 8, ..Node::default() };
        let device =
            |number: u16| Device { number, node: number.into(), name: "cpu0".into(), shards: 8, ..Device::default() };
        let nodes = vec![node(1, Some(0)), node(2, Some(0)), node(3, Some(60_000))];
        let status = Status { agreed: true, nodes, devices: (1..=3).map(device).collect(), ..Status::default() };
        let stopped = [(2, "it has failed".into()), (3, "no answer".into())].into();
        assert_eq!(
            stopped_shards(&status, &stopped),
            ["device `cpu0` of node 2 (n2) owns 8 shards, and does not run: it has failed"]
        );
        assert_eq!(verdict(&status, None).reasons, ["8 shards of silent nodes cannot be reached"]);
    }
}
