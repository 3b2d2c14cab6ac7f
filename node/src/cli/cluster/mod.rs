//! `cluster`, and the commands of `node` that change the cluster.

mod balance;
mod members;
mod shards;
pub mod tenant;

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::enrol;
use ringhold_cluster::state::NodeNumber;
use ringhold_storage::folder::DataFolder;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::settings::InvalidSetting;
use ringhold_wire::tls::{Token, TokenError};
use ringhold_wire::wire::admin::{Device, Role, Status};
use serde_json::{Value, json};

use super::connect;
use super::output::{Output, Table, bytes, counted, number};
use super::{ClusterCommand, Globals, backup, certificate, config, recover, tables};
use crate::client::admin::report::{deleted_replicas, node_state, setting, unreachable_shards};
use crate::client::admin::{JoinToken, check_settings};
use crate::config::Config;
use crate::exit::{self, Failure};
use crate::node::{Storage, found};
use crate::source::BuiltIn;
pub use members::{check_drain, drain, remove};
use ringhold_node::device::topology;
use ringhold_node::runtime::time::utc;
use shards::{migrate, plan, rebalance, shards};

pub fn run(command: &ClusterCommand, globals: &Globals, types: BuiltIn, output: Output) -> Result<u8, Failure> {
    match command {
        ClusterCommand::Init => init(globals, output),
        ClusterCommand::Status => balance::status(globals, output),
        ClusterCommand::Nodes => with_status(globals, output, &|s| nodes_json(s), &|s| nodes_text(s)),
        ClusterCommand::Devices => with_status(globals, output, &devices_json, &devices_text),
        ClusterCommand::Shards => shards(globals, output),
        ClusterCommand::Settings { set, .. } if set.is_empty() => {
            with_status(globals, output, &settings_json, &settings_text)
        }
        ClusterCommand::Settings { set, yes } => settings(globals, set, *yes, output),
        ClusterCommand::Plan => plan(globals, output),
        ClusterCommand::Rebalance { yes } => rebalance(globals, *yes, output),
        ClusterCommand::Migrate { shards, to } => migrate(globals, shards, *to, output),
        ClusterCommand::Backup { folder } => backup::backup(globals, folder, output),
        ClusterCommand::Restore { folder, part, source } => match &part.type_name {
            Some(name) => {
                // The backup describes the layouts of its program.
                let registry = types.with_source(source, globals)?.or_program(|| None)?;
                tables::restore(globals, folder, name, part, &registry, output)
            }
            None => backup::restore(globals, folder, types.with_source(source, globals)?, output),
        },
        ClusterCommand::Recover { also, yes, source } => {
            recover::recover(globals, also, *yes, types.with_source(source, globals)?, output)
        }
        ClusterCommand::Token { valid, authority } => token(globals, *valid, *authority, output),
        ClusterCommand::Certificate(options) => certificate::issue(globals, options, output),
        ClusterCommand::Revoke { which, .. } => certificate::revoke(globals, which, output),
        ClusterCommand::Tenant(options) => tenant::tenant(globals, options, output),
        ClusterCommand::Revoked => certificate::revoked(globals, output),
    }
}

/// Creates a cluster whose first node uses the data directory.
fn init(globals: &Globals, output: Output) -> Result<u8, Failure> {
    let config = Config::load(globals.config.as_deref(), &config::overrides(globals))?;
    let failed = |error: &dyn ToString| Failure::new(exit::FAILED, error.to_string());
    let storage = Storage::open(&config, &RealNetwork).map_err(|e| failed(&e))?;
    let id = found(&config, &storage, &RealNetwork).map_err(|e| failed(&e))?;
    let folder = config.node.data_dir.display().to_string();
    let value = json!({"cluster": config.node.cluster, "id": id, "data_dir": folder});
    output.result(value, || {
        format!(
            "cluster `{}` ({id}) was created in {folder}\n`ringhold node start` with this directory runs its first node; \
             `ringhold cluster token` then makes tokens for other nodes to join\n",
            config.node.cluster
        )
    });
    Ok(exit::OK)
}

/// Shows part of the cluster's status. The exit code is 1 if no quorum has confirmed it.
fn with_status(
    globals: &Globals,
    output: Output,
    value: &dyn Fn(&Status) -> Value,
    text: &dyn Fn(&Status) -> String,
) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let status = admin.status().await?;
        Ok(show(&status, output, value(&status), &|| text(&status)))
    })
}

fn show(status: &Status, output: Output, mut value: Value, text: &dyn Fn() -> String) -> u8 {
    let object = value.as_object_mut().expect("each is an object");
    object.insert("agreed".into(), status.agreed.into());
    object.insert("why_not".into(), status.why_not.clone().into());
    output.result(value, || match status.agreed {
        true => text(),
        false => format!(
            "no quorum of the voters agrees: {}\nthis is the last state that node {} knew\n\n{}",
            status.why_not,
            status.asked,
            text()
        ),
    });
    if status.agreed { exit::OK } else { exit::FAILED }
}

fn status_json(status: &Status) -> Value {
    let mut value = serde_json::to_value(status).expect("a status is maps with text for keys");
    value["away"] = unreachable_shards(status).into();
    value
}

/// `spread` are more facts: how the shards are spread.
fn status_text(status: &Status, spread: &[(&str, String)]) -> String {
    let mut facts = Table::new(["CLUSTER", status.name.as_str()]);
    let mut fact = |name: &str, value: String| facts.row([name.into(), value]);
    fact("id", status.id.clone());
    let named = |number: NodeNumber| match status.nodes.iter().find(|node| node.number == number) {
        Some(node) => format!("{number} ({})", node.name),
        None => number.to_string(),
    };
    fact(
        "leader",
        status.leader.map_or("none".into(), |leader| format!("node {}, term {}", named(leader), status.term)),
    );
    let voters = status.nodes.iter().filter(|node| matches!(node.role, Role::Voter | Role::Leader)).count();
    fact("nodes", format!("{}, of which {} vote", status.nodes.len(), voters));
    fact("devices", status.devices.len().to_string());
    fact("shards", number(u64::from(status.shards)));
    let away = unreachable_shards(status);
    if away > 0 {
        let why = match status.agreed {
            // Devices with an in-sync replica have already failed over.
            true => "without a complete copy on another node",
            false => "which start nowhere else until a quorum is available",
        };
        fact("away", format!("{} shards of silent nodes, {why}", number(away.into())));
    }
    spread.iter().for_each(|(name, value)| fact(name, value.clone()));
    fact("asked", format!("node {}", named(status.asked)));
    fact("log", format!("{} entries, {} applied, snapshot at {}", status.last_log, status.applied, status.snapshot));
    format!("{}\n{}", facts.text(), nodes_text(status))
}

fn nodes_json(status: &Status) -> Value {
    json!({"nodes": status.nodes})
}

fn nodes_text(status: &Status) -> String {
    let mut table = Table::new([">NODE", "NAME", "ADDRESS", "ROLE", "STATE", "ZONE", ">DEVICES", ">SHARDS", "RELEASE"]);
    for node in &status.nodes {
        table.row([
            node.number.to_string(),
            node.name.clone(),
            node.address.clone(),
            match node.role {
                Role::Joining => "joining",
                Role::Learner => "learner",
                Role::Voter => "voter",
                Role::Leader => "leader",
            }
            .into(),
            node_state(node),
            node.zone.clone(),
            node.devices.to_string(),
            number(u64::from(node.shards)),
            node.release.clone(),
        ]);
    }
    table.text()
}

fn devices_json(status: &Status) -> Value {
    json!({"devices": status.devices})
}

fn devices_text(status: &Status) -> String {
    let mut table =
        Table::new([">DEVICE", "NAME", "NODE", "KIND", ">WORKERS", ">MEMORY", "PLACE", ">SHARDS", "REPLICAS"]);
    for device in &status.devices {
        let node = status.nodes.iter().find(|node| node.number == device.node);
        table.row([
            device.number.to_string(),
            device.name.clone(),
            node.map_or(device.node.to_string(), |node| format!("{} ({})", node.number, node.name)),
            device.kind.clone(),
            device.workers.to_string(),
            device.memory_bytes.map(bytes).unwrap_or_default(),
            topology::words(&device.place),
            number(u64::from(device.shards)),
            replicas(device),
        ]);
    }
    table.drop_if_empty("PLACE");
    table.text()
}

/// Lists the nodes that replicate a device's checkpoints, and marks the lagging ones.
fn replicas(device: &Device) -> String {
    let each = device.replicas.iter().map(|node| match device.in_sync.contains(node) {
        true => node.to_string(),
        false => format!("{node} (behind)"),
    });
    each.collect::<Vec<_>>().join(", ")
}

fn settings_json(status: &Status) -> Value {
    json!({"settings": status.settings})
}

fn settings_text(status: &Status) -> String {
    let mut text = String::new();
    for setting in &status.settings {
        text.push_str(&format!(
            "{} = {}\n  {}\n  Must be {}.\n",
            setting.name, setting.value, setting.about, setting.rule
        ));
    }
    text
}

fn settings(globals: &Globals, set: &[String], yes: bool, output: Output) -> Result<u8, Failure> {
    let pairs: Vec<(&str, &str)> = set
        .iter()
        .map(|text| text.split_once('=').ok_or_else(|| Failure::usage(format!("write NAME=VALUE, not `{text}`"))))
        .collect::<Result<_, _>>()?;
    connect::run(globals, async |admin| {
        check_settings(&pairs)?;
        // An older cluster may lack a setting that this binary knows.
        let status = admin.status().await?;
        if let Some((name, _)) = pairs.iter().find(|(name, _)| setting(&status, name).is_none()) {
            return Err(Failure::usage(InvalidSetting::Unknown((*name).into()).to_string()));
        }
        if let Some(deleted) = deleted_replicas(&status, &pairs).filter(|_| !yes) {
            output.confirm(&deleted, "Set it?")?;
        }
        admin.set_settings(&pairs).await?;
        let set: serde_json::Map<String, Value> =
            pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        output.result(json!({"set": set}), || format!("{} set\n", counted(pairs.len() as u64, "setting")));
        Ok(exit::OK)
    })
}

fn token(globals: &Globals, valid: Duration, with_authority: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let JoinToken { text, expires_s } = admin.join_token(valid, with_authority).await?;
        let serial = text.parse().ok().map(|token: Token| hex::encode(token.serial()));
        let value = json!({"token": text, "expires": utc(expires_s * 1_000_000), "serial": serial});
        // Print the token alone, so that it can be written to a file as it is.
        output.result(value, || format!("{text}\n"));
        Ok(exit::OK)
    })
}

/// Gets certificates for a node with a token, unless it already has some from the token's authority.
pub async fn enrol(config: &Config, file: &Path) -> Result<(), Failure> {
    let folder = config.node.data_dir.join("tls");
    // Other users can read a command line.
    if file.as_os_str().as_encoded_bytes().starts_with(b"rhjt") && !file.exists() {
        let what = "--token takes a file with the token, or - for stdin, and not the token itself: other users of this machine \
                    can read a command's arguments. Make another token, and write it to a file";
        return Err(Failure::usage(what));
    }
    let bad = |what: String| Failure::usage(format!("--token {}: {what}", file.display()));
    if config.node.join.is_empty() {
        return Err(bad("name the nodes to join, with `--join` or `node.join`".into()));
    }
    let mut text = String::new();
    match file.as_os_str() == "-" {
        true => std::io::stdin().read_to_string(&mut text).map(|_| ()),
        false => std::fs::read_to_string(file).map(|read| text = read),
    }
    .map_err(|e| bad(e.to_string()))?;
    // Open the data directory first, so that it is valid and locked when the certificates are written.
    let random = || {
        let mut bytes = [0; 16];
        RealNetwork.random(&mut bytes);
        bytes
    };
    let _folder =
        DataFolder::open(&config.node.data_dir, random).map_err(|e| Failure::new(exit::FAILED, e.to_string()))?;
    let token: Token = text.trim().parse().map_err(|e: TokenError| bad(e.to_string()))?;
    let network: Arc<dyn Network> = Arc::new(RealNetwork);
    enrol::enrol(&network, &token, &config.node.join, &folder).await.map(|_| ()).map_err(|e| match e {
        enrol::Error::Unreachable { .. } => Failure::new(exit::UNREACHABLE, e.to_string()),
        _ => Failure::new(exit::REFUSED, e.to_string()),
    })
}

#[cfg(test)]
mod tests;
