//! How the cluster's shards are spread, and what the cluster does about it: `cluster status` and `health cluster`.

use ringhold_cluster::balancer::{Balancing, FailedMove, NodeShare};
use ringhold_wire::wire::Verdict;
use ringhold_wire::wire::admin::{Balance, Request, Response, Status};
use serde_json::{Value, json};

use super::super::Globals;
use super::super::connect::{self, Connection};
use super::super::exit::Failure;
use super::super::output::{Output, counted, number, span};
use super::disks::{self, DiskHealth};
use super::{away, show, status_json, status_text};

/// Shows the cluster's status.
pub(super) fn status(globals: &Globals, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let status = super::status(node).await?;
        let balance = balance(node, &status).await;
        let mut value = status_json(&status);
        value["rebalance"] = balance.as_ref().map_or(Value::Null, |balance| json!(balance));
        Ok(show(&status, output, value, &|| status_text(&status, &facts(&status, balance.as_ref()))))
    })
}

/// Returns whether all actors can be reached and no node has far more than its share, and the state of the disks.
pub async fn health(node: &Connection) -> Result<(Verdict, DiskHealth), Failure> {
    let status = super::status(node).await?;
    let (balance, disks) = tokio::join!(balance(node, &status), disks::health(node, &status));
    Ok((judge(&status, balance.as_ref()), disks))
}

/// Asks how the shards are spread. `None`: the node is of an earlier release, or its leader does not answer.
async fn balance(node: &Connection, status: &Status) -> Option<Balance> {
    // A node without the setting would close the connection.
    mode(status)?;
    match node.cluster(Request::Balancing).await {
        Ok(Response::Balancing(balance)) => Some(*balance),
        _ => None,
    }
}

/// Returns the setting `rebalance`, if the node has it.
pub fn mode(status: &Status) -> Option<&str> {
    status.settings.iter().find(|setting| setting.name == "rebalance").map(|setting| setting.value.as_str())
}

pub fn judge(status: &Status, balance: Option<&Balance>) -> Verdict {
    let mut reasons = Vec::new();
    if !status.agreed {
        reasons.push(format!("no majority of the voters agrees: {}", status.why_not));
    }
    let away = away(status);
    if away > 0 {
        reasons.push(format!("{} of silent nodes cannot be reached", counted(away.into(), "shard")));
    }
    let is_at_work = |balancing: &Balancing| {
        balancing.auto && (balancing.moving.is_some() || !balancing.planned.is_empty() || balancing.waits.is_some())
    };
    if let Some(balance) = balance.filter(|balance| !balance.balancing.as_ref().is_some_and(is_at_work)) {
        reasons.extend(balance.shares.iter().filter(|share| share.is_far_over).map(|share| over(status, share)));
    }
    Verdict { ok: reasons.is_empty(), reasons }
}

fn over(status: &Status, NodeShare { node, shards, share, .. }: &NodeShare) -> String {
    let name = status.nodes.iter().find(|other| other.number == *node).map_or("?", |node| node.name.as_str());
    format!(
        "node {node} ({name}) has {} shards, and its share is {}",
        number((*shards).into()),
        number((*share).into())
    )
}

/// Returns what `cluster status` says about it.
fn facts(status: &Status, balance: Option<&Balance>) -> Vec<(&'static str, String)> {
    let Some(mode) = mode(status) else { return Vec::new() };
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
    let over_share = balance.iter().flat_map(|balance| &balance.shares).filter(|share| share.is_far_over);
    facts.extend(over_share.map(|share| {
        let what_to_do = if mode == "auto" { "" } else { ": `ringhold cluster rebalance` spreads them" };
        ("uneven", format!("{}{what_to_do}", over(status, share)))
    }));
    facts
}

#[cfg(test)]
mod tests {
    use ringhold_wire::wire::admin::{Node, Setting};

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
        assert_eq!(judge(&status("manual"), Some(&manual)), Verdict { ok: false, reasons: vec![why.into()] });
        let said = facts(&status("manual"), Some(&manual));
        assert_eq!(said[0], ("balance", "manual".into()));
        assert_eq!(said[1], ("uneven", format!("{why}: `ringhold cluster rebalance` spreads them")));
        let waits =
            of(Balancing { auto: true, waits: Some("node 2 is not heard from".into()), ..Balancing::default() });
        assert!(judge(&status("auto"), Some(&waits)).ok);
        assert_eq!(facts(&status("auto"), Some(&waits))[0].1, "auto, waits: node 2 is not heard from");
        let failed = vec![FailedMove { from: 1, to: 2, why: "no".into(), times: 3, again_ms: 20_000 }];
        let fails = of(Balancing { auto: true, failed, ..Balancing::default() });
        assert!(!judge(&status("auto"), Some(&fails)).ok);
        let former = Status { settings: vec![], ..status("auto") };
        assert!(judge(&former, None).ok && facts(&former, None).is_empty(), "a node of an earlier release");
    }
}
