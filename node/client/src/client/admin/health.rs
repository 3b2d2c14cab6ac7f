//! Decides whether a cluster is well. `ringhold health cluster` and the console show the result.

use std::collections::BTreeMap;

use ringhold_wire::voters;
use ringhold_wire::wire::admin::{Balance, Balancing, Node, Role, Status};
use ringhold_wire::wire::{DeviceVerdict, Health, Severity};

use super::report::{is_silent, node_name, over_share, setting, unreachable_shards};
use super::{NodeNumber, Resilience};
use crate::client::text::counted;

/// Each node's health, or why it did not report it.
pub type Reports = BTreeMap<NodeNumber, Result<Health, String>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Whether the cluster is not well because of it. Otherwise it is a warning.
    pub is_error: bool,
    pub text: String,
    /// The only node that it concerns.
    pub node: Option<NodeNumber>,
}

/// Lists a cluster's problems, the errors first.
pub fn problems(status: &Status, balance: Option<&Balance>, reports: &Reports) -> Vec<Problem> {
    let nodes = || status.nodes.iter().filter_map(|node| Some((node, reports.get(&node.number)?)));
    // A missing node is the likely cause of the other problems.
    let mut problems =
        Vec::from_iter(nodes().filter_map(|(node, report)| Some(no_answer(node, report.as_ref().err()?))));
    for (node, report) in nodes() {
        let stopped = stopped_devices(status, node, report);
        let findings = report.iter().flat_map(|health| &health.findings);
        // The line about a device that has stopped replaces the node's own.
        let findings = findings.filter(|(_, text)| !stopped.iter().any(|(_, why)| text.ends_with(why)));
        for problem in findings.map(|finding| of_finding(node, finding, reports)) {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        let describe = |(device, why)| format!("{device}, and does not run: {why}");
        let node = Some(node.number);
        problems.extend(stopped.into_iter().map(describe).map(|text| Problem { is_error: true, text, node }));
    }
    problems.extend(of_cluster(status, balance).into_iter().map(|text| Problem { is_error: true, text, node: None }));
    problems.extend(one_copy(status).map(|text| Problem { is_error: false, text, node: None }));
    problems.sort_by_key(|problem| !problem.is_error);
    problems
}

fn no_answer(node: &Node, why: &str) -> Problem {
    let Node { number, address, .. } = node;
    let named = node_name(node);
    let text = if is_silent(node) {
        format!(
            "{named} does not answer at {address}. Restart it, or remove it with `ringhold node remove {number}` if it is \
             permanently lost"
        )
    } else {
        format!("{named} does not answer at {address}: {why}")
    };
    // A drained node may be down for maintenance.
    Problem { is_error: !node.draining || node.shards > 0, text, node: Some(*number) }
}

fn of_finding(node: &Node, finding: &(Severity, String), reports: &Reports) -> Problem {
    let (severity, text) = finding;
    let reporters = reports.values().flatten().filter(|health| health.findings.contains(finding)).count();
    let (text, node) = match severity {
        // A warning names its subject.
        Severity::Warning => (text.clone(), (reporters == 1).then_some(node.number)),
        _ if reporters > 1 && reporters == reports.values().flatten().count() => {
            (format!("each node that answers reports: {text}"), None)
        }
        _ => (format!("{}: {text}", node_name(node)), Some(node.number)),
    };
    Problem { is_error: matches!(severity, Severity::Error | Severity::Damaged), text, node }
}

/// Describes a node's devices that own shards and do not run, each with the cause. Omits a node whose shards count as unreachable.
fn stopped_devices(status: &Status, node: &Node, report: &Result<Health, String>) -> Vec<(String, String)> {
    let why_stopped = |name: &str| match report.as_ref().map(|health| health.devices.iter().find(|of| of.name == name))
    {
        Ok(Some(device)) => (device.verdict == DeviceVerdict::Down).then(|| device.reason.clone()),
        Ok(None) => Some("it has not started: see `ringhold health` on that node".into()),
        Err(_) if is_silent(node) && unreachable_shards(status) > 0 => None,
        Err(_) => Some("its node does not answer".into()),
    };
    let owners = status.devices.iter().filter(|device| device.node == node.number && device.shards > 0);
    let described = owners.filter_map(|device| {
        let shards = counted(device.shards.into(), "shard");
        Some((format!("device `{}` of {} owns {shards}", device.name, node_name(node)), why_stopped(&device.name)?))
    });
    described.collect()
}

/// Warns if drains leave room for only one copy, although the settings ask for more.
fn one_copy(status: &Status) -> Option<String> {
    let left = Resilience::after(status, &[], None);
    (left.copies == 1 && left.copies_wanted > 1 && status.nodes.iter().any(|node| node.draining)).then(|| {
        "the drains leave only one copy of each actor: end one with `ringhold node drain NODE --undo`, or add a node".into()
    })
}

/// Checks that the cluster has a quorum and all its voters, that all shards are reachable, and that no node has far more than
/// its share.
fn of_cluster(status: &Status, balance: Option<&Balance>) -> Vec<String> {
    let mut reasons = Vec::new();
    if !status.agreed {
        reasons.push(format!("no quorum of the voters agrees: {}", status.why_not));
    }
    reasons.extend(missing_voters(status));
    let away = unreachable_shards(status);
    if away > 0 {
        reasons.push(format!("{} of silent nodes cannot be reached", counted(away.into(), "shard")));
    }
    let owned: u32 = status.devices.iter().map(|device| device.shards).sum();
    if let unowned @ 1.. = status.shards.saturating_sub(owned) {
        reasons.push(format!("no device owns {}: `ringhold cluster plan` shows why", counted(unowned.into(), "shard")));
    }
    let is_active = |balancing: &Balancing| {
        balancing.auto && (balancing.moving.is_some() || !balancing.planned.is_empty() || balancing.waits.is_some())
    };
    if let Some(balance) = balance.filter(|balance| !balance.balancing.as_ref().is_some_and(is_active)) {
        reasons.extend(balance.shares.iter().filter(|share| share.is_far_over).map(|share| over_share(status, share)));
    }
    reasons
}

/// Describes the members that do not vote yet, if the cluster has fewer voters than it should.
fn missing_voters(status: &Status) -> Option<String> {
    let (voting, others): (Vec<_>, Vec<_>) =
        status.nodes.iter().partition(|node| matches!(node.role, Role::Voter | Role::Leader));
    let spare: Vec<String> =
        others.iter().filter(|node| !node.draining).map(|node| format!("`{}`", node.name)).collect();
    let wanted = voters::wanted(voting.len(), spare.len(), setting(status, "voters_max")?.parse().ok()?);
    (voting.len() < wanted).then(|| {
        format!(
            "the cluster has {} of the {wanted} voters that it should have: nodes {} vote once they answer and have caught up",
            voting.len(),
            spare.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use ringhold_wire::wire::admin::{Device, NodeShare, Setting};
    use ringhold_wire::wire::{DeviceHealth, DeviceState, Verdict};

    use super::*;

    fn node(number: u32) -> Node {
        Node { number, name: format!("n{number}"), heard_ms: Some(0), shards: 8, role: Role::Voter, ..Node::default() }
    }

    /// Returns three nodes with one device each, and their reports without findings.
    fn well() -> (Status, Reports) {
        let device =
            |number: u16| Device { number, node: number.into(), name: "cpu0".into(), shards: 8, ..Device::default() };
        let settings = vec![Setting { name: "replication_factor".into(), value: "2".into(), ..Setting::default() }];
        let (nodes, devices) = ((1..=3).map(node).collect(), (1..=3).map(device).collect());
        let reports = (1..=3).map(|number| (number, health(&[], DeviceVerdict::Well))).collect();
        (Status { agreed: true, nodes, devices, settings, ..Status::default() }, reports)
    }

    fn health(findings: &[(Severity, &str)], verdict: DeviceVerdict) -> Result<Health, String> {
        let device =
            DeviceHealth { name: "cpu0".into(), state: DeviceState::Running, verdict, reason: "it has failed".into() };
        let findings = findings.iter().map(|(severity, text)| (*severity, text.to_string())).collect();
        Ok(Health::new(Verdict::default(), findings, vec![device]))
    }

    fn lines(status: &Status, reports: &Reports) -> Vec<String> {
        let line = |problem: Problem| format!("{}{}", if problem.is_error { "" } else { "warning: " }, problem.text);
        problems(status, None, reports).into_iter().map(line).collect()
    }

    #[test]
    fn each_problem_is_reported_once() {
        let (mut status, mut reports) = well();
        assert_eq!(lines(&status, &reports), [""; 0]);
        let lags = (Severity::Warning, "a consumer lags");
        reports.insert(
            1,
            health(&[lags, (Severity::Damaged, "a bad file"), (Severity::Degraded, "slow")], DeviceVerdict::Degraded),
        );
        reports.insert(2, health(&[(Severity::Error, "device `cpu0`: it has failed"), lags], DeviceVerdict::Down));
        reports.insert(3, Err("timed out".into()));
        status.nodes[2].heard_ms = Some(60_000);
        let found = lines(&status, &reports);
        let expected = [
            "node 3 (n3) does not answer",
            "node 1 (n1): a bad file",
            "device `cpu0` of node 2 (n2) owns 8 shards, and does not run: it has failed",
            "8 shards of silent nodes cannot be reached",
            "warning: a consumer lags",
            "warning: node 1 (n1): slow",
        ];
        assert!(
            found.len() == 6 && found.iter().zip(expected).all(|(found, start)| found.starts_with(start)),
            "{found:#?}"
        );
    }

    #[test]
    fn a_dead_member_is_an_error_unless_it_was_drained() {
        let (mut status, mut reports) = well();
        status.devices.pop();
        status.nodes[2] = Node { heard_ms: Some(60_000), shards: 0, ..node(3) };
        reports.insert(3, Err("timed out".into()));
        assert!(matches!(&problems(&status, None, &reports)[..], [Problem { is_error: true, node: Some(3), .. }]));
        status.nodes[2].draining = true;
        assert!(matches!(&problems(&status, None, &reports)[..], [Problem { is_error: false, .. }]));
        status.nodes[1].draining = true;
        assert!(lines(&status, &reports)[1].starts_with("warning: the drains leave only one copy"));
    }

    #[test]
    fn one_node_with_nearly_all_shards_is_not_well_unless_they_are_about_to_move() {
        let reasons = |balancing| {
            let shares = vec![NodeShare { node: 3, shards: 4096, share: 1365, is_far_over: true }];
            of_cluster(&well().0, Some(&Balance { shares, balancing: Some(balancing) }))
        };
        assert_eq!(reasons(Balancing::default()), ["node 3 (n3) has 4,096 shards, and its share is 1,365"]);
        assert!(
            reasons(Balancing { auto: true, waits: Some("a node is down".into()), ..Balancing::default() }).is_empty()
        );
        assert_eq!(reasons(Balancing { auto: true, ..Balancing::default() }).len(), 1);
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
            of_cluster(&Status { agreed: true, nodes, settings, ..Status::default() }, None)
        };
        let three = [Role::Leader, Role::Learner, Role::Joining];
        let why = "the cluster has 1 of the 3 voters that it should have: nodes `n2`, `n3` vote once they answer and have caught up";
        assert_eq!(reasons("5", &three, 0), [why]);
        assert!(reasons("1", &three, 0).is_empty() && reasons("5", &three, 3).is_empty());
        assert!(reasons("5", &[Role::Leader, Role::Voter, Role::Voter, Role::Learner], 0).is_empty());
    }
}
