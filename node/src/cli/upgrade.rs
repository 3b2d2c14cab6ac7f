//! `node upgrade-check`: checks whether this binary can replace the one that a running node uses, and whether the nodes can
//! restart one at a time.

use std::collections::BTreeSet;

use ringhold_actor::carry::differences;
use ringhold_actor::former::advice;
use ringhold_actor::registry::Registry;
use ringhold_cluster::state::{Member, State, VERSION, VERSION_MIN};
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::admin::{LEASE, STATE_VERSION, Status};
use ringhold_wire::wire::{ActorType, Protocol, Refused, Welcome};
use serde_json::{Value, json};

use super::connect;
use super::output::{Output, counted};
use super::{Globals, config};
use crate::client::{self, admin::Admin};
use crate::config::rule::span_ms;
use crate::config::{Config, DeviceKind, Error, Source};
use crate::exit::{self, Failure};
use crate::node::preflight;
use ringhold_node::admin::{audit, recorded_status};
use ringhold_node::membership::{LastView, StoppedMember};

pub fn check(globals: &Globals, registry: &Registry, output: Output) -> Result<u8, Failure> {
    let source = globals.config.as_deref().map(Source::open).transpose()?;
    let loaded = preflight::load_checked(source, &config::overrides(globals), registry, preflight::check_beside);
    let (config, problems) = match loaded {
        Ok(config) => (Some(config), Vec::new()),
        Err(Error::Invalid(invalid)) => (None, invalid.problems.iter().map(ToString::to_string).collect()),
        Err(error) => return Err(error.into()),
    };
    let other_protocol = |error| match error {
        client::Error::Refused { refused: Refused::Version { node, .. }, .. } => {
            let data_dir = config::values(globals)?.node.data_dir;
            Ok(Findings { other_protocol: Some(node), ..compare_recorded(&data_dir, config.as_ref(), registry) })
        }
        error => Err(error.into()),
    };
    let compare = async |admin: &Admin| compare(admin, config.as_ref(), registry).await;
    let mut findings = connect::run_or(globals, |_| (), compare, other_protocol)?;
    findings.problems.splice(..0, problems);
    output.result(findings.json(), || findings.text());
    Ok(if findings.can_roll() { exit::OK } else { exit::REFUSED })
}

#[derive(Default)]
struct Findings {
    /// The protocol of the running node, if it is not this binary's.
    other_protocol: Option<Protocol>,
    problems: Vec<String>,
    /// The types that the node converts, each with its old and its new version.
    converted: Vec<(String, u32, u32)>,
    replaced: Vec<String>,
    /// The types whose grade changes, each with its new grade.
    regraded: Vec<(String, &'static str)>,
    warnings: Vec<String>,
}

const TWO_NODES: &str = "the cluster has two nodes, and this one gets its first `committed` types. Its commits will wait while the \
                         other node is down: add a third node, or set `min_copies=1` with `ringhold cluster settings`";

impl Findings {
    /// Compares the grades of this binary with the node's types, each with whether it is `committed` there.
    fn compare_grades(&mut self, before: &[(&str, bool)], nodes: usize, config: Option<&Config>, registry: &Registry) {
        let Some(config) = config else { return };
        for (name, was_committed) in before {
            if registry.by_name(name).is_some_and(|of| config.commits(of, registry) != *was_committed) {
                self.regraded.push((name.to_string(), if *was_committed { "fast" } else { "committed" }));
            }
        }
        let had_committed = before.iter().any(|(_, was_committed)| *was_committed);
        if nodes == 2 && !had_committed && registry.types().iter().any(|of| config.commits(of, registry)) {
            self.warnings.push(TWO_NODES.into());
        }
    }

    fn can_roll(&self) -> bool {
        self.problems.is_empty() && self.other_protocol.is_none()
    }

    fn json(&self) -> Value {
        let changes = self.converted.iter().map(|(name, from, to)| json!({"type": name, "from": from, "to": to}));
        let grades = self.regraded.iter().map(|(name, grade)| json!({"type": name, "to": grade}));
        json!({
            "ok": self.can_roll(),
            "restart": if self.other_protocol.is_some() { "joint" } else { "rolling" },
            "problems": self.problems,
            "types_that_change": changes.collect::<Vec<_>>(),
            "types_that_are_replaced": self.replaced,
            "grades_that_change": grades.collect::<Vec<_>>(),
            "warnings": self.warnings,
        })
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (name, from, to) in &self.converted {
            text += &format!("`{name}`: version {from} becomes {to}\n");
        }
        for name in &self.replaced {
            text += &format!(
                "`{name}` has no actors, and gets an unrelated layout: the node will refuse its present clients\n"
            );
        }
        for (name, grade) in &self.regraded {
            text += &format!("`{name}` becomes `{grade}`\n");
        }
        for warning in &self.warnings {
            text += &format!("warning: {warning}\n");
        }
        if !self.problems.is_empty() {
            text += &format!("this binary is not compatible with the node:\n\n{}\n\n", self.problems.join("\n\n"));
        } else if self.other_protocol.is_some() {
            text += "this binary is compatible with the node's configuration and actor types\n";
        } else {
            text += "this binary is compatible with the node and its data\n";
        }
        match self.other_protocol {
            Some(node) => format!(
                "{text}the upgrade needs a joint restart: the node runs {}, and this is {}. Stop the clients and all nodes, replace \
                 the binaries, and start the nodes together\n",
                node.describe(),
                Protocol::OWN.describe()
            ),
            None if !self.can_roll() => text,
            None => format!("{text}the protocol is the same, so the nodes can restart one at a time\n"),
        }
    }
}

/// Compares this binary and its configuration with a node of the same protocol.
async fn compare(admin: &Admin, config: Option<&Config>, registry: &Registry) -> Result<Findings, Failure> {
    let types = admin.actor_types().await?;
    let status = admin.status().await?;
    let mut findings = Findings::default();
    for found in &types {
        let name = &found.schema.name;
        let is_known = registry.by_name(name).is_some_and(|now| now.version_of(found.layout_hash).is_some());
        let messages = if is_known || found.actors > 0 { 0 } else { admin.stored_messages(found.type_id).await? };
        match upgrade_path(found, messages, is_on_other_nodes(found, &status), registry) {
            Ok(Path::Converted(from, to)) => findings.converted.push((name.clone(), from, to)),
            Ok(Path::Replaced) => findings.replaced.push(name.clone()),
            Ok(Path::Same | Path::Removed) => {}
            Err(problem) => findings.problems.push(problem),
        }
    }
    findings.problems.extend(unknown_layouts(&status, &types, registry));
    findings.problems.extend(config.iter().flat_map(|config| not_admitted(config, &status)));
    let Welcome { types: names, fast_types, .. } = admin.client().welcome();
    let grades: Vec<_> = names.iter().map(|name| (name.as_str(), !fast_types.contains(name))).collect();
    findings.compare_grades(&grades, status.nodes.len(), config, registry);
    Ok(findings)
}

/// Compares this binary and its configuration with the cluster that a node has recorded in its data directory. The node cannot be
/// asked whether a type has actors, so every unknown layout is a problem.
fn compare_recorded(data_dir: &std::path::Path, config: Option<&Config>, registry: &Registry) -> Findings {
    let Some(StoppedMember { number, known, .. }) = LastView::at(data_dir).map(LastView::into_member) else {
        let why = "cannot compare the actor types and devices: the data directory has no file `MEMBER`. Run this on the node's machine, \
                   with its configuration. Release 0.2.0 and earlier ones do not write that file";
        return Findings { problems: vec![why.into()], ..Findings::default() };
    };
    let member = known.state.nodes.get(&number);
    let mut problems = Vec::new();
    let mut grades = Vec::new();
    for (name, layout_hash) in member.into_iter().flat_map(Member::types) {
        grades.push((name.as_str(), member.is_some_and(|member| member.committed.contains(name))));
        if registry.by_name(name).is_none_or(|now| now.version_of(*layout_hash).is_none()) {
            problems.push(format!(
                "this binary does not know the node's layout of `{name}`. The node will not start if that type has actors or pending \
                 messages: register it, or give its source file with `--actors`"
            ));
        }
    }
    problems.extend(config.iter().flat_map(|config| not_admitted(config, &recorded_status(&known.state, number))));
    let mut findings = Findings { problems, ..Findings::default() };
    findings.compare_grades(&grades, known.state.nodes.len(), config, registry);
    findings
        .warnings
        .extend(without_tenant(&known.state, &audit::last_lines(data_dir, true, usize::MAX).unwrap_or_default()));
    findings
}

/// Warns of the certificates in these lines of the audit log that name a tenant, while the cluster has never had one.
fn without_tenant(state: &State, issued: &[String]) -> BTreeSet<String> {
    let warning = |line: &String| {
        let line: Value = serde_json::from_str(line).ok()?;
        let request = &line["what"]["Cluster"]["Certificate"];
        let tenant = request["grant"]["tenant"].as_str().filter(|tenant| *tenant != DEFAULT_TENANT)?;
        Some(format!(
            "the certificate of {} names the tenant `{tenant}`, which does not exist, and will be refused. To keep its access to the \
             present actors, issue another without --tenant",
            request["name"]
        ))
    };
    let had_tenants = !state.tenants().is_empty() || !state.removed_tenants().is_empty();
    issued.iter().filter(|_| !had_tenants).filter_map(warning).collect()
}

/// The effect of starting this binary on one of the node's actor types.
#[derive(Debug, PartialEq, Eq)]
enum Path {
    Same,
    /// The node converts the type from one version to the other.
    Converted(u32, u32),
    /// The type has no data, and this binary lacks it.
    Removed,
    /// The type has no data, and this binary has an unrelated layout of it.
    Replaced,
}

/// Decides as the start will, or explains why this binary cannot upgrade a type. `messages` counts its stored messages and timers.
fn upgrade_path(
    found: &ActorType,
    messages: u64,
    is_on_other_nodes: bool,
    registry: &Registry,
) -> Result<Path, String> {
    let name = &found.schema.name;
    let Some(now) = registry.by_name(name) else {
        let data = match (found.actors, messages) {
            (0, 0) => return Ok(Path::Removed),
            (0, messages) => counted(messages, "pending message"),
            (actors, _) => format!("{actors} actors"),
        };
        return Err(format!(
            "`{name}` has {data}, and is not in this binary: register it, or give its source file with `--actors`. To remove it, \
             first delete its actors and wait for its timers"
        ));
    };
    match now.version_of(found.layout_hash) {
        Some(version) if version == now.version => Ok(Path::Same),
        Some(version) => Ok(Path::Converted(version, now.version)),
        None if found.actors + messages == 0 && !is_on_other_nodes => Ok(Path::Replaced),
        None => {
            let changes = differences(&found.schema, &now.schema).join(", ");
            Err(format!("`{name}` has changed ({changes}): {}", advice(Some(&found.schema), now)))
        }
    }
}

/// Returns whether another node has the same layout of a type.
fn is_on_other_nodes(found: &ActorType, status: &Status) -> bool {
    let same = status.types.iter().filter(|of| of.name == found.schema.name && of.layout_hash == found.layout_hash);
    same.flat_map(|of| &of.nodes).any(|node| *node != status.asked)
}

/// Lists the actor types whose layout on other nodes is unknown to both the running node and the new binary.
fn unknown_layouts(status: &Status, own: &[ActorType], registry: &Registry) -> Vec<String> {
    let others = status.types.iter().filter(|of| {
        let is_own = own.iter().any(|own| own.schema.name == of.name && own.layout_hash == of.layout_hash);
        !is_own && registry.by_name(&of.name).is_some_and(|now| now.version_of(of.layout_hash).is_none())
    });
    let told = |nodes: &[u32]| nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
    others.map(|of| format!("node {} has a `{}` that this binary does not know", told(&of.nodes), of.name)).collect()
}

/// Returns why the cluster would not admit the node that was asked once it starts with this configuration and this binary.
fn not_admitted(config: &Config, status: &Status) -> Vec<String> {
    let mut problems = Vec::new();
    let fact = |name: &str| status.settings.iter().find(|setting| setting.name == name).map(|found| &found.value);
    let others = || status.nodes.iter().filter(|node| node.number != status.asked);
    let (lease, own) = (fact(LEASE).and_then(|value| span_ms(value)), config.node.lease.as_millis() as u64);
    if let Some(lease) = lease.filter(|lease| *lease != own && others().next().is_some()) {
        problems.push(format!("`node.lease` is {own} ms, and {lease} ms on the other nodes: give it the same"));
    }
    let version = fact(STATE_VERSION).and_then(|version| version.parse::<u16>().ok());
    if let Some(version) = version.filter(|version| !(VERSION_MIN..=VERSION).contains(version)) {
        problems.push(format!(
            "the cluster's state has version {version}, and this binary reads {VERSION_MIN} to {VERSION}: use the release that the other \
             nodes run"
        ));
    }
    if let Some(other) = others().find(|other| config.node.name.as_ref() == Some(&other.name)) {
        problems.push(format!("`node.name` is `{}`, as that of node {}: each needs its own", other.name, other.number));
    }
    // The meaning of `auto` depends on the GPUs, and a node that uses it keeps its previous devices.
    if config.devices.0.iter().all(|device| device.kind != DeviceKind::Auto) {
        let names: Vec<String> = (0..config.devices.0.len()).map(|index| config.device_name(index)).collect();
        // A device that has failed over to the node is in no configuration.
        let own = status.devices.iter().filter(|device| device.node == status.asked && !device.name.contains('@'));
        problems.extend(own.filter(|device| device.shards > 0 && !names.contains(&device.name)).map(|device| {
            format!(
                "`[[devices]]` lacks device `{}`, which owns {} shards: have them moved away first (`ringhold cluster migrate`)",
                device.name, device.shards
            )
        }));
    }
    problems
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringhold_actor::actor::Actor;
    use ringhold_actor::schema::{Schema, Type};
    use ringhold_wire::wire::admin::{Device, Node, Setting};

    use super::*;
    use crate::shipped::counter;

    fn found(schema: Schema, actors: u64) -> ActorType {
        let (type_id, layout_hash) = (schema.type_id(), schema.layout_hash());
        ActorType { type_id, layout_hash, schema, is_python: false, memory_bytes: 0, actors, handled: 0, faults: 0 }
    }

    #[test]
    fn a_type_that_has_changed_or_is_missing_is_told_and_one_without_actors_may_go() {
        let mut registry = Registry::new();
        registry.register::<counter::Actor>().unwrap();
        let same = counter::Actor::schema();
        let alone = |schema: &Schema, actors, messages| {
            upgrade_path(&found(schema.clone(), actors), messages, false, &registry)
        };
        assert_eq!(alone(&same, 5, 0), Ok(Path::Same));
        let mut changed = same.clone();
        let Type::Struct(state) = &mut changed.state else { panic!("a state is a struct") };
        state.fields[0].name = "sum".into();
        let why = alone(&changed, 5, 0).unwrap_err();
        assert!(why.contains("`State.sum` (u64) is gone, `State.count` (u64) is new"), "{why}");
        assert_eq!(alone(&changed, 0, 0), Ok(Path::Replaced));
        assert_eq!(alone(&changed, 0, 1), Err(why.clone()));
        assert_eq!(upgrade_path(&found(changed, 0), 0, true, &registry), Err(why), "the cluster would refuse the node");
        let other = Schema { name: "gone".into(), ..same };
        assert!(alone(&other, 2, 0).unwrap_err().contains("`gone` has 2 actors"));
        assert!(alone(&other, 0, 3).unwrap_err().contains("`gone` has 3 pending messages"));
        assert_eq!(alone(&other, 0, 0), Ok(Path::Removed));
    }

    #[test]
    fn a_change_of_grade_is_listed_and_two_nodes_are_warned_of_their_first_committed_type() {
        let mut registry = Registry::new();
        registry.register::<counter::Actor>().unwrap();
        let compare = |was_committed, nodes, fast: &[&str]| {
            let mut config = Config::default();
            config.actors.fast = fast.iter().map(|name| name.to_string()).collect();
            let mut findings = Findings::default();
            findings.compare_grades(&[("counter", was_committed), ("gone", false)], nodes, Some(&config), &registry);
            assert!(findings.can_roll());
            (findings.json()["grades_that_change"].clone(), findings.text().contains("min_copies"))
        };
        assert_eq!(compare(false, 2, &[]), (json!([{"type": "counter", "to": "committed"}]), true));
        assert_eq!(compare(false, 3, &[]), (json!([{"type": "counter", "to": "committed"}]), false));
        assert_eq!(compare(true, 2, &["counter"]), (json!([{"type": "counter", "to": "fast"}]), false));
        assert_eq!(compare(false, 2, &["counter"]), (json!([]), false));
        assert_eq!(compare(true, 2, &[]), (json!([]), false));
    }

    #[test]
    fn a_certificate_of_a_tenant_that_does_not_exist_is_listed() {
        let line = |tenant| json!({"what": {"Cluster": {"Certificate": {"name": "app", "grant": {"tenant": tenant}}}}});
        let found = without_tenant(&State::default(), &["shop", "default", "shop"].map(|of| line(of).to_string()));
        assert!(
            found.len() == 1 && found.iter().all(|text| text.contains("\"app\" names the tenant `shop`")),
            "{found:?}"
        );
    }

    #[test]
    fn whatever_the_cluster_would_refuse_is_found_before_the_node_is_stopped() {
        let node = |number, name: &str| Node { number, name: name.into(), ..Node::default() };
        let device = |node, name: &str, shards| Device { node, name: name.into(), shards, ..Device::default() };
        let fact = |name: &str, value: &str| Setting { name: name.into(), value: value.into(), ..Setting::default() };
        let mut status = Status {
            asked: 2,
            nodes: vec![node(1, "a"), node(2, "b")],
            devices: vec![device(1, "gpu", 8), device(2, "cpu0", 8), device(2, "cpu1", 0), device(2, "cpu0@0", 8)],
            settings: vec![fact(LEASE, "400ms"), fact(STATE_VERSION, &VERSION.to_string())],
            ..Status::default()
        };
        let mut config = Config::default();
        config.node.name = Some("b".into());
        config.devices.0[0].kind = DeviceKind::Cpu;
        assert_eq!(not_admitted(&config, &status), Vec::<String>::new());
        config.node.name = Some("a".into());
        config.node.lease = Duration::from_secs(3);
        config.devices.0[0].name = Some("other".into());
        status.settings[1].value = (VERSION + 1).to_string();
        let found = not_admitted(&config, &status);
        let about = [
            "`node.lease` is 3000 ms, and 400 ms",
            "version",
            "`node.name` is `a`",
            "lacks device `cpu0`, which owns 8",
        ];
        assert!(found.len() == 4 && found.iter().zip(about).all(|(found, about)| found.contains(about)), "{found:#?}");
        status.nodes.remove(0);
        assert!(!not_admitted(&config, &status)[0].contains("`node.lease`"), "a node that is alone may have another");
    }
}
