//! `/console/operate`: the facts that operators can change, and running their actions.
//!
//! An action runs in a separate task with a dedicated connection, so it continues if the page is closed.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use ringhold_client::client::Code;
use ringhold_client::client::admin::{Admin, CertificateRequest, Grant, Permission, Setting, backup};
use ringhold_client::client::text::{explain, migration};
use ringhold_wire::network::joined;
use ringhold_wire::wire::admin::{LEASE, STATE_VERSION};
use serde_json::{Value, json};

use super::actions::{self, Action, Task};
use super::cluster::{self, sentence};
use super::{Answer, Console, letters, principal};
use crate::error::{Error, Kind};

/// The timeout for each request of a backup. Its preview shows the same `--deadline`.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(600);
const BACKUPS_SHOWN: usize = 10;

pub async fn overview(console: &Console) -> Answer {
    let nodes = &console.nodes;
    let revoked = nodes.any(|admin| async move { admin.revoked().await });
    let all = tokio::try_join!(cluster::status(nodes), actions::tenants(console), revoked);
    let (status, tenants, revoked) = match all {
        // A client of another tenant sees only its own certificate.
        Err(error) if error.code() == Code::Denied => Default::default(),
        all => all?,
    };
    let settings = status.settings.iter().map(|Setting { name, value, about, rule }| {
        let fixed = [LEASE, STATE_VERSION].contains(&name.as_str());
        json!({"name": name, "value": value, "about": about, "rule": rule, "fixed": fixed})
    });
    let own = principal(nodes)?;
    let folder = (own.grant == Grant::new(Permission::Operate)).then(|| console.folder.clone());
    let backups = joined(tokio::task::spawn_blocking(move || folder.as_deref().map(backups).unwrap_or_default())).await;
    Ok(json!({
        "settings": settings.collect::<Value>(),
        "tenants": tenants,
        "revoked": revoked,
        "certificate": {
            "subject": own.subject,
            "role": own.grant.role,
            "tenant": own.grant.tenant,
            "serial": hex::encode(&own.serial),
            "expires_s": nodes.options().identity.expires_s(),
        },
        "backups": backups,
        "files": console.folder.display().to_string(),
    }))
}

/// Lists the newest complete backups in a directory.
fn backups(folder: &Path) -> Vec<Value> {
    let made = |path: PathBuf| {
        let written = fs::metadata(path.join(backup::CONTENTS)).and_then(|contents| contents.modified()).ok()?;
        Some((written.duration_since(UNIX_EPOCH).ok()?.as_micros() as u64, path.display().to_string()))
    };
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let found: BTreeSet<_> = entries.filter_map(|entry| made(entry.path())).collect();
    found.into_iter().rev().take(BACKUPS_SHOWN).map(|(at_us, path)| json!({"path": path, "at_us": at_us})).collect()
}

pub async fn preview(console: &Console, name: &str, body: &str) -> Answer {
    let preview = Action::parse(name, body)?.0.preview(console, None).await?;
    let arguments: Vec<String> = preview.arguments.iter().map(|argument| quoted(argument)).collect();
    Ok(json!({
        "title": preview.title,
        "effects": sentences(&preview.effects.join("\n")),
        "warnings": sentences(&preview.warnings.join("\n")),
        "command": format!("ringhold {}", arguments.join(" ")),
        "token": preview.token,
        "nothing_to_do": preview.nothing_to_do,
    }))
}

pub async fn run(console: &Console, name: &str, body: &str) -> Answer {
    let (action, token) = Action::parse(name, body)?;
    // The node checks the role too, but only after a directory has been created.
    let role = principal(&console.nodes)?.grant.role;
    if role < Permission::Operate {
        let why = format!(
            "permission denied: actions require the role `operate`, but the console's certificate has `{role}`"
        );
        return Err(Error::coded(Code::Denied, why));
    }
    let task = match action {
        Action::Rebalance {} => Task::Migrate(actions::previewed_moves(console, token.as_deref()).await?),
        action => action.preview(console, token.as_deref()).await?.task,
    };
    let admin = console.nodes.connect_any().await?.admin();
    let running = console.running.clone().read_owned().await;
    let outcome = tokio::spawn(async move {
        let _running = running;
        execute(&admin, task).await
    });
    let Outcome { said, problems } = joined(outcome).await?;
    Ok(json!({"said": sentences(&said), "problems": sentences(&problems)}))
}

/// The result of an action, with a sentence on each line.
pub struct Outcome {
    pub said: String,
    /// Where the action has missed its aim, or leaves a risk.
    pub problems: String,
}

impl Outcome {
    pub fn of(said: String) -> Outcome {
        Outcome { said, problems: String::new() }
    }
}

/// Runs a task, and describes its outcome.
async fn execute(admin: &Admin, task: Task) -> Result<Outcome, Error> {
    Ok(Outcome::of(match task {
        Task::Drain { node, undo: false } => {
            let drained = admin.drain(&node.to_string()).await?;
            let risks = drained.left.sentences().into_iter().filter(|(_, is_risk)| *is_risk);
            let risks: Vec<String> = risks.map(|(text, _)| text).collect();
            let text = drained.to_string();
            let said: Vec<&str> = text.lines().filter(|line| risks.iter().all(|risk| risk != line)).collect();
            return Ok(Outcome {
                said: said.join(
                    "
",
                ),
                problems: risks.join(
                    "
",
                ),
            });
        }
        Task::Drain { node, undo: true } => admin.undrain(&node.to_string()).await?.to_string(),
        Task::Migrate(moves) if moves.is_empty() => "there is nothing to move".into(),
        Task::Migrate(moves) => match admin.migrate_all(&moves, |_, _| ()).await {
            Ok(migrated) => migrated.iter().map(|done| migration(done) + "\n").collect(),
            Err(error) => {
                let message = format!("{}\n{}", explain(&error.cause), error.context());
                return Err(Error::coded(error.cause.code(), message).with("migrated", json!(error.migrated)));
            }
        },
        Task::Backup(directory) => {
            let _reserved = Reserved::new(&directory)?;
            let contents = admin.within(BACKUP_TIMEOUT).backup(&directory, |_, _| ()).await;
            contents.map_err(|error| Error::coded(error.code(), error.to_string()))?.summary(directory.display())
        }
        Task::Set { name, value } => {
            admin.set_settings(&[(&name, &value)]).await?;
            format!("`{name}` was set")
        }
        Task::SetTenant { name, quota } => {
            admin.set_tenant(&name, quota).await?;
            format!("tenant `{name}` was saved")
        }
        Task::RemoveTenant(name) => {
            admin.remove_tenant(&name).await?;
            format!("removed tenant `{name}`")
        }
        Task::Certificate { directory, grant, name } => {
            let _reserved = Reserved::new(&directory)?;
            let request = CertificateRequest::new(&directory, Some(grant), Some(&name), None)?;
            admin.issue_certificate(request).await?.to_string()
        }
        Task::Revoke { serial, is_known } => {
            admin.revoke(&serial, None).await?;
            let doubt = if is_known { "" } else { actions::UNKNOWN_SERIAL };
            format!("{serial} is no longer accepted\n{doubt}")
        }
        Task::Letters { list, retry } => return letters::execute(admin, &list, retry).await,
    }))
}

/// A new directory that only this user can read. Dropping it removes the directory if nothing was written.
struct Reserved<'a>(&'a Path);

impl Reserved<'_> {
    fn new(directory: &Path) -> Result<Reserved<'_>, Error> {
        // The owner of the parent could replace the new directory, and so receive a key or a backup.
        let owner = directory.parent().and_then(|parent| fs::metadata(parent).ok()).map(|parent| parent.uid());
        if let Some(owner) = owner.filter(|owner| ![0, rustix::process::geteuid().as_raw()].contains(owner)) {
            let why = format!(
                "cannot create {}: its parent belongs to another user ({owner}); name another directory with --files",
                directory.display()
            );
            return Err(Error::new(Kind::Conflict, why));
        }
        let create = |directory, with_parents| DirBuilder::new().mode(0o700).recursive(with_parents).create(directory);
        let created =
            directory.parent().map_or(Ok(()), |parent| create(parent, true)).and_then(|()| create(directory, false));
        created.map(|()| Reserved(directory)).map_err(|why| {
            let remedy = if directory.exists() { "preview it again" } else { "name another directory with --files" };
            Error::new(Kind::Conflict, format!("cannot create {}: {why}; {remedy}", directory.display()))
        })
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_dir(self.0);
    }
}

fn sentences(text: &str) -> Vec<String> {
    text.lines().filter(|line| !line.is_empty()).map(sentence).collect()
}

/// Quotes an argument as a shell needs it.
fn quoted(argument: &str) -> String {
    let is_plain = argument.chars().all(|c| c.is_ascii_alphanumeric() || "-_=./:,".contains(c));
    if is_plain { argument.into() } else { format!("'{}'", argument.replace('\'', r"'\''")) }
}
