//! The actions of the console. Each is checked and turned into a [`Task`], with a preview of its effects and the equivalent command.
//!
//! Nothing here changes the cluster. An action is checked in the same way for its preview and before it runs.

use std::path::PathBuf;

use ringhold_actor::suggest;
use ringhold_client::client;
use ringhold_client::client::admin::report::{self, deleted_replicas};
use ringhold_client::client::admin::{
    ClusterStatus, DeadLetterList, Drained, Grant, Move, NodeNumber, Permission, Quota, Tenant, check_settings,
    check_tenant_name,
};
use ringhold_client::client::dynamic::check_other_tenant;
use ringhold_client::client::text::{Limit, bytes, count_limit, counted, number, size_limit, with_limits};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::time::utc;
use ringhold_wire::tls::{DEFAULT_TENANT, SigningRequest, VALIDITY_YEARS, check_tenant, unhex};
use serde::Deserialize;
use serde_json::Value;

use super::letters::{self, Selection};
use super::{Console, cluster, principal};
use crate::error::{Error, Kind};

pub const UNKNOWN_SERIAL: &str = "no node has a record of this serial number: check it for a typing error. Certificates that were \
                                  issued without a node, or by release 0.1, have no record either";

/// An action with its parameters, as the page sends them.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Action {
    Drain {
        node: NodeNumber,
        #[serde(default)]
        undo: bool,
    },
    Rebalance {},
    Backup {},
    Setting {
        name: String,
        value: String,
    },
    Tenant {
        name: String,
        #[serde(default)]
        actors: String,
        #[serde(default)]
        memory: String,
        #[serde(default)]
        messages: String,
    },
    RemoveTenant {
        name: String,
    },
    Certificate {
        role: Permission,
        #[serde(default)]
        tenant: String,
        #[serde(default)]
        name: String,
    },
    Revoke {
        serial: String,
    },
    RetryLetters(Selection),
    DropLetters(Selection),
}

/// A checked action.
pub enum Task {
    Drain { node: NodeNumber, undo: bool },
    Migrate(Vec<Move>),
    Backup(PathBuf),
    Set { name: String, value: String },
    SetTenant { name: String, quota: Quota },
    RemoveTenant(String),
    Certificate { directory: PathBuf, grant: Grant, name: String },
    Revoke { serial: String, is_known: bool },
    Letters { list: DeadLetterList, retry: bool },
}

pub struct Preview {
    pub task: Task,
    pub title: String,
    /// Each may have several lines.
    pub effects: Vec<String>,
    /// Signs that the action is a mistake.
    pub warnings: Vec<String>,
    /// The arguments of the equivalent command. User input is either the value of a `--flag=`, or follows `--`.
    pub arguments: Vec<String>,
    /// Ties the action to its preview.
    pub token: Option<String>,
    pub nothing_to_do: bool,
}

impl Preview {
    pub fn new(task: Task, title: String, effects: Vec<String>, arguments: &[&str]) -> Preview {
        let arguments = arguments.iter().map(|&text| text.into()).collect();
        Preview { task, title, effects, warnings: Vec::new(), arguments, token: None, nothing_to_do: false }
    }

    fn unless(self, nothing_to_do: bool, why: &str) -> Preview {
        if nothing_to_do {
            Preview { effects: vec![why.into()], warnings: Vec::new(), nothing_to_do, ..self }
        } else {
            self
        }
    }
}

impl Action {
    /// Returns an action and the token of its preview.
    pub fn parse(name: &str, body: &str) -> Result<(Action, Option<String>), Error> {
        let wrong = |why: serde_json::Error| Error::invalid(format!("the action `{name}`: {why}. Nothing was changed"));
        let mut parameters: serde_json::Map<String, Value> = serde_json::from_str(body).map_err(wrong)?;
        let token = serde_json::from_value(parameters.remove("token").unwrap_or_default()).map_err(wrong)?;
        Ok((serde_json::from_value(serde_json::json!({name: parameters})).map_err(wrong)?, token))
    }

    pub async fn preview(&self, console: &Console, token: Option<&str>) -> Result<Preview, Error> {
        match self {
            Action::Drain { node, undo } => drain(console, *node, *undo).await,
            Action::Rebalance {} => rebalance(console).await,
            Action::Backup {} => backup(console, token).await,
            Action::Setting { name, value } => setting(console, name, value).await,
            Action::Tenant { name, actors, memory, messages } => quota(console, name, [actors, memory, messages]).await,
            Action::RemoveTenant { name } => remove_tenant(console, name).await,
            Action::Certificate { role, tenant, name } => certificate(console, *role, tenant, name, token).await,
            Action::Revoke { serial } => revoke(console, serial).await,
            Action::RetryLetters(which) => letters::preview(&console.nodes, which, true, token).await,
            Action::DropLetters(which) => letters::preview(&console.nodes, which, false, token).await,
        }
    }
}

async fn drain(console: &Console, number: NodeNumber, undo: bool) -> Result<Preview, Error> {
    let status = cluster::status(&console.nodes).await?;
    let node = status.nodes.iter().find(|node| node.number == number).ok_or_else(|| no_node(number))?;
    let (named, which) = (format!("node {number} ({})", node.name), number.to_string());
    let task = Task::Drain { node: number, undo };
    if undo {
        let effects = vec![format!("{named} may be given shards and replicas again")];
        let preview =
            Preview::new(task, format!("Stop draining {named}"), effects, &["node", "drain", "--undo", &which]);
        return Ok(preview.unless(!node.draining, "the node is not draining"));
    }
    let shards = counted(node.shards.into(), "shard");
    let effects = vec![
        format!("{named} keeps running, and gets no more shards"),
        match report::setting(&status, "rebalance") {
            Some("auto") => format!("the cluster moves its {shards} to other nodes, if they can take them"),
            _ => format!("the node keeps its {shards} until you rebalance"),
        },
    ];
    let mut preview = Preview::new(task, format!("Drain {named}"), effects, &["node", "drain", &which]);
    for (text, is_risk) in Drained::predict(&status, &which, true)?.left.sentences() {
        let list = if is_risk { &mut preview.warnings } else { &mut preview.effects };
        list.push(text);
    }
    Ok(preview.unless(node.draining, "the node is draining already"))
}

async fn rebalance(console: &Console) -> Result<Preview, Error> {
    let basis = basis_of_plans(console).await?;
    let plans = console.nodes.any(|admin| async move { admin.plan().await }).await?;
    let (mut moves, mut effects): (Vec<Move>, _) = (Vec::new(), Vec::new());
    for of in &plans {
        match &of.plan {
            Ok(plan) => {
                moves.extend_from_slice(&plan.moves);
                effects.extend(plan.moves.iter().map(|each| format!("move {each}")));
                effects.extend(plan.obstacles.iter().map(ToString::to_string));
            }
            Err(why) => effects.push(format!("nothing moves from node {} or to it: {why}", of.node)),
        }
    }
    let nothing_to_do = moves.is_empty();
    effects.push(
        if nothing_to_do { "there is nothing to move" } else { "messages to these shards wait while they move" }.into(),
    );
    let token = serde_json::to_string(&(basis, &moves)).expect("moves are numbers");
    let arguments = ["cluster", "rebalance", "--yes"];
    let preview = Preview::new(Task::Migrate(moves), "Rebalance the shards".into(), effects, &arguments);
    Ok(Preview { token: Some(token), nothing_to_do, ..preview })
}

/// Returns the moves that a preview has shown. Plans depend on the load, so a new one could differ although this one is still good.
pub async fn previewed_moves(console: &Console, token: Option<&str>) -> Result<Vec<Move>, Error> {
    let (basis, moves): (u32, _) = token.and_then(|token| serde_json::from_str(token).ok()).ok_or_else(bad_token)?;
    if basis != basis_of_plans(console).await? {
        let why = "shards, nodes or settings have changed since the preview, and nothing was moved: preview it again";
        return Err(Error::new(Kind::Conflict, why));
    }
    Ok(moves)
}

/// Returns a checksum of the planner's inputs, except for the load.
async fn basis_of_plans(console: &Console) -> Result<u32, Error> {
    let (status, owners) = tokio::try_join!(cluster::status(&console.nodes), cluster::owners(&console.nodes))?;
    let nodes: Vec<_> = status.nodes.iter().map(|node| (node.number, node.draining)).collect();
    let devices: Vec<_> = status.devices.iter().map(|device| (device.number, device.node)).collect();
    Ok(crc32fast::hash(&serde_json::to_vec(&(nodes, devices, owners, status.settings)).expect("these have no maps")))
}

async fn backup(console: &Console, token: Option<&str>) -> Result<Preview, Error> {
    let (folder, token) = new_directory(console, "backup", token)?;
    let (status, path) = (cluster::status(&console.nodes).await?, folder.display().to_string());
    let effects = vec![
        format!(
            "the state of all actors of cluster `{}` is written to {path}, on the machine of `ringhold http`",
            status.name
        ),
        "the cluster keeps running, but commits nothing for a moment".into(),
    ];
    let arguments = ["cluster", "backup", "--deadline=10m", "--", &path];
    let preview = Preview::new(Task::Backup(folder), "Back up the cluster".into(), effects, &arguments);
    Ok(Preview { token: Some(token), ..preview })
}

/// Returns a directory that is named after the time of its preview, and that time as a token.
fn new_directory(console: &Console, what: &str, token: Option<&str>) -> Result<(PathBuf, String), Error> {
    let now_ms = RealNetwork.wall_us() / 1_000;
    let at_ms = token.map_or(Some(now_ms), |token| token.parse().ok().filter(|at_ms| *at_ms <= now_ms));
    let at_ms = at_ms.ok_or_else(bad_token)?;
    let time = utc(at_ms * 1_000).replace(['-', ':'], "").replace(' ', "-");
    Ok((console.folder.join(format!("{what}-{time}-{:03}", at_ms % 1_000)), at_ms.to_string()))
}

async fn setting(console: &Console, name: &str, value: &str) -> Result<Preview, Error> {
    check_settings(&[(name, value)])?;
    let status = cluster::status(&console.nodes).await?;
    let now = status.settings.iter().find(|setting| setting.name == name);
    let now = now.ok_or_else(|| Error::invalid(format!("the cluster has no setting `{name}`: upgrade its nodes")))?;
    let shown = |value: &str| if value.is_empty() { "nothing".into() } else { format!("`{value}`") };
    let mut effects =
        vec![format!("`{name}` changes from {} to {}", shown(&now.value), shown(value)), now.about.clone()];
    effects.extend(deleted_replicas(&status, &[(name, value)]));
    let task = Task::Set { name: name.into(), value: value.into() };
    let preview = Preview::new(
        task,
        format!("Set {name}"),
        effects,
        &["cluster", "settings", "--yes", &format!("{name}={value}")],
    );
    let warnings = Vec::from_iter(risk_of_setting(&status, name, value));
    Ok(Preview { warnings, ..preview }.unless(now.value == value, "the setting has this value already"))
}

/// Describes the harm that a valid value would do to this cluster.
fn risk_of_setting(status: &ClusterStatus, name: &str, value: &str) -> Option<String> {
    match name {
        "voters_max" if value.trim() == "1" && status.nodes.len() > 1 => {
            Some("with one voter, the whole cluster stops whenever that node is down".into())
        }
        "kinds" => {
            let kinds = value.split(',').map(str::trim).filter(|kind| !["", "any"].contains(kind));
            let absent: Vec<&str> =
                kinds.filter(|kind| status.devices.iter().all(|device| device.kind != *kind)).collect();
            (!absent.is_empty()).then(|| format!("no node has a device of the kind `{}`", absent.join("` or `")))
        }
        _ => None,
    }
}

pub async fn tenants(console: &Console) -> Result<Vec<Tenant>, client::Error> {
    Ok(console.nodes.any(|admin| async move { admin.tenants().await }).await?.tenants)
}

/// Adds a tenant or changes its quota. `limits` are for actors, memory and messages; an empty one stays unchanged.
async fn quota(console: &Console, name: &str, limits: [&str; 3]) -> Result<Preview, Error> {
    check_tenant_name(name)?;
    let tenants = tenants(console).await?;
    let there = tenants.iter().find(|tenant| tenant.name == name);
    let title = format!("{} the tenant {name}", if there.is_some() { "Change" } else { "Add" });
    let mut effects = Vec::from_iter(there.is_none().then(|| report::effect_of_adding(name)));
    let (now, mut flags, mut changes) = (there.map(|tenant| tenant.quota).unwrap_or_default(), Vec::new(), [None; 3]);
    let kinds = [
        ("actors", "actors", now.actors),
        ("memory", "memory", now.memory_bytes),
        ("messages", "messages a second", now.messages_per_s),
    ];
    for (((flag, noun, now), text), change) in kinds.into_iter().zip(limits.map(str::trim)).zip(&mut changes) {
        if text.is_empty() {
            continue;
        }
        let parsed = if flag == "memory" { size_limit(text) } else { count_limit(text) };
        let Limit(new) = parsed.map_err(|why| Error::invalid(format!("invalid limit of {noun} `{text}`: {why}")))?;
        let shown = |limit: Option<u64>| limit.map_or("none".into(), if flag == "memory" { bytes } else { number });
        if new != now {
            effects.push(format!("its limit of {noun} changes from {} to {}", shown(now), shown(new)));
        }
        flags.push(format!("--{flag}={text}"));
        *change = Some(Limit(new));
    }
    let (is_same, task) = (effects.is_empty(), Task::SetTenant { name: name.into(), quota: with_limits(now, changes) });
    let mut preview = Preview::new(task, title, effects, &["cluster", "tenant", "--yes"]);
    preview.arguments.extend(flags.into_iter().chain(["--".into(), name.into()]));
    let similar = suggest::nearest(name, tenants.iter().map(|tenant| tenant.name.as_str())).filter(|_| there.is_none());
    preview.warnings.extend(similar.map(|other| format!("this adds another tenant: did you mean `{other}`?")));
    Ok(preview.unless(is_same, "the tenant has these limits already"))
}

async fn remove_tenant(console: &Console, name: &str) -> Result<Preview, Error> {
    check_tenant_name(name)?;
    let tenant = tenants(console).await?.into_iter().find(|tenant| tenant.name == name);
    let tenant = tenant.ok_or_else(|| Error::invalid(format!("the cluster has no tenant `{name}`")))?;
    let mut effects = vec![report::effect_of_removing(name)];
    effects.extend((tenant.uses.actors > 0).then(|| {
        let actors = counted(tenant.uses.actors, "actor");
        format!("this is refused while it has {actors}: `ringhold actor delete --tenant {name} --all` deletes them")
    }));
    let arguments = ["cluster", "tenant", "--remove", "--yes", "--", name];
    Ok(Preview::new(Task::RemoveTenant(name.into()), format!("Remove the tenant {name}"), effects, &arguments))
}

async fn certificate(
    console: &Console,
    role: Permission,
    tenant: &str,
    name: &str,
    token: Option<&str>,
) -> Result<Preview, Error> {
    let tenant = if tenant.is_empty() { DEFAULT_TENANT } else { tenant };
    let name = if name.is_empty() { tenant } else { name };
    check_tenant(tenant).map_err(Error::invalid)?;
    let grant = Grant { tenant: tenant.into(), role };
    SigningRequest::new(name, Some(grant.clone()), &RealNetwork).map_err(|why| Error::invalid(why.to_string()))?;
    let (folder, token) = new_directory(console, &format!("certificate-{tenant}-{role}"), token)?;
    let path = folder.display();
    let effects = vec![
        format!(
            "`{name}` gets the role `{role}` in the tenant `{tenant}`, for {VALIDITY_YEARS} years or until it is revoked"
        ),
        format!("the certificate and its key are written to {path}, on the machine of `ringhold http`"),
    ];
    let task = Task::Certificate { directory: folder.clone(), grant, name: name.into() };
    let mut preview = Preview::new(task, "Issue a certificate".into(), effects, &["cluster", "certificate"]);
    let flags =
        [format!("--role={role}"), format!("--tenant={tenant}"), format!("--name={name}"), format!("--out={path}")];
    preview.arguments.extend(flags);
    check_other_tenant(&console.nodes.any(|admin| async move { admin.tenancy().await }).await?, tenant)?;
    Ok(Preview { token: Some(token), ..preview })
}

async fn revoke(console: &Console, serial: &str) -> Result<Preview, Error> {
    let bytes: Vec<u8> = unhex(serial.trim()).into_iter().flatten().skip_while(|byte| *byte == 0).collect();
    if bytes.is_empty() {
        return Err(Error::invalid(format!("`{serial}` is not a serial number: write it in hexadecimal")));
    }
    let serial = hex::encode(&bytes);
    let revoked = console.nodes.any(|admin| async move { admin.revoked().await }).await?;
    // A node that cannot list its records must not prevent a revocation.
    let issued = console.nodes.issued_certificates().await.map(|(issued, _)| issued).unwrap_or_default();
    let holder = issued.iter().find(|one| one.serial == serial);
    let which = match holder {
        Some(one) => format!("the {} of `{}`", if one.is_token { "token" } else { "certificate" }, one.name),
        None => "the certificate".into(),
    };
    let effects = vec![format!("all nodes refuse {which} with the serial number {serial}. This cannot be undone")];
    let is_own = principal(&console.nodes)?.serial == bytes;
    let is_known = is_own || holder.is_some();
    let task = Task::Revoke { serial: serial.clone(), is_known };
    let mut preview = Preview::new(task, "Revoke a certificate".into(), effects, &["cluster", "revoke", &serial]);
    if is_own {
        preview.warnings.push("this is the console's own certificate, so the console stops working".into());
    }
    if !is_known {
        preview.warnings.push(UNKNOWN_SERIAL.into());
    }
    Ok(preview.unless(revoked.iter().any(|one| one.serial == serial), "the certificate is revoked already"))
}

fn no_node(number: NodeNumber) -> Error {
    Error::invalid(format!("the cluster has no node {number}"))
}

pub fn bad_token() -> Error {
    Error::invalid("`token` must be the one that the preview has returned. Nothing was changed")
}
