//! The distribution of shards and the balancer's work, for `cluster status`.

use ringhold_cluster::balancer::{Balancing, FailedMove};
use ringhold_wire::wire::admin::{Balance, Status};
use serde_json::{Value, json};

use super::super::Globals;
use super::super::connect;
use super::super::output::{Output, counted, span};
use super::{show, status_json, status_text};
use crate::client::admin::report::{over_share, setting};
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
    use ringhold_wire::wire::admin::{Node, NodeShare, Setting};

    use super::*;

    #[test]
    fn the_status_names_an_uneven_node_and_why_the_balancer_waits() {
        let setting = |value: &str| Setting { name: "rebalance".into(), value: value.into(), ..Setting::default() };
        let nodes = vec![Node { number: 3, name: "c".into(), heard_ms: Some(0), ..Node::default() }];
        let status =
            |mode| Status { agreed: true, nodes: nodes.clone(), settings: vec![setting(mode)], ..Status::default() };
        let shares = vec![NodeShare { node: 3, shards: 4096, share: 1365, is_far_over: true }];
        let of = |balancing| Balance { shares: shares.clone(), balancing: Some(balancing) };
        let manual = of(Balancing::default());
        let why = "node 3 (c) has 4,096 shards, and its share is 1,365";
        let said = facts(&status("manual"), Some(&manual));
        assert_eq!(said[0], ("balance", "manual".into()));
        assert_eq!(said[1], ("uneven", format!("{why}: `ringhold cluster rebalance` spreads them")));
        let waits =
            of(Balancing { auto: true, waits: Some("node 2 is not responding".into()), ..Balancing::default() });
        assert_eq!(facts(&status("auto"), Some(&waits))[0].1, "auto, waits: node 2 is not responding");
    }
}
