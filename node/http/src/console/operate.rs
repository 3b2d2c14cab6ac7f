//! `/console/operate`: what an operator can change, and doing it.
//!
//! An action is done by the command that its preview shows, as a child process with the certificate of `ringhold http`. Only a
//! rebalance is done here, because the command would make a new plan. Either goes on if the page is closed.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use ringhold_wire::tls::{Permission, hex};
use ringhold_wire::wire::admin::{self, LEASE, STATE_VERSION, Setting};
use ringhold_wire::wire::plan::Move;
use ringhold_wire::wire::{Request, Response};
use serde_json::{Value, json};
use tokio::process::Command;

use super::actions::{self, Action, Preview};
use super::cluster::{self, sentence};
use super::nodes::pick;
use super::{Answer, Console};
use crate::cli::cluster::{broken_off, migrated_text};
use crate::cli::http::error::{Error, Kind, is_denial};
use crate::cli::http::upstream::unexpected;
use crate::cli::{Globals, connect, exit};
use crate::client::Client;

pub async fn overview(console: &Console) -> Answer {
    let (nodes, revoked) = (&console.nodes, Request::Cluster(admin::Request::Revoked));
    let all = tokio::try_join!(
        cluster::status(nodes),
        actions::tenants(console),
        nodes.any(revoked, pick!(Response::Cluster(admin::Response::Revoked(revoked)) => revoked)),
    );
    let (status, tenants, revoked) = match all {
        // A client of another tenant sees only its own certificate.
        Err(why) if why.kind == Kind::Denied => Default::default(),
        all => all?,
    };
    let settings = status.settings.iter().map(|Setting { name, value, about, rule }| {
        let fixed = [LEASE, STATE_VERSION].contains(&name.as_str());
        json!({"name": name, "value": value, "about": about, "rule": rule, "fixed": fixed})
    });
    let own = nodes.principal()?;
    Ok(json!({
        "settings": settings.collect::<Value>(),
        "tenants": tenants,
        "revoked": revoked,
        "certificate": {
            "subject": own.subject,
            "role": own.grant.role,
            "tenant": own.grant.tenant,
            "serial": hex(&own.serial),
            "expires_s": nodes.identity().expires_s(),
        },
        "files": console.folder.display().to_string(),
    }))
}

pub async fn preview(console: &Console, name: &str, body: &str) -> Answer {
    let preview = Action::parse(name, body)?.0.preview(console, None).await?;
    let arguments: Vec<String> = preview.arguments.iter().map(|argument| quoted(argument)).collect();
    Ok(json!({
        "title": preview.title,
        "effects": sentences(&preview.effects.join("\n")),
        "command": format!("ringhold {}", arguments.join(" ")),
        "token": preview.token,
        "nothing_to_do": preview.nothing_to_do,
    }))
}

pub async fn run(console: &Console, name: &str, body: &str) -> Answer {
    let (action, token) = Action::parse(name, body)?;
    // The node checks it too, but only after a folder has been made.
    let role = console.nodes.principal()?.grant.role;
    if role < Permission::Operate {
        let why = format!(
            "this needs the role `operate`, and the certificate of `ringhold http` has `{role}`: start it with an operator's (--tls)"
        );
        return Err(Error::new(Kind::Denied, why));
    }
    let address = console.nodes.answering().await?;
    let task = match action {
        Action::Rebalance {} => {
            let moves = actions::previewed_moves(console, token.as_deref()).await?;
            // The console's own connections are closed when the page is.
            tokio::spawn(migrate(console.nodes.connect(address).await?, moves))
        }
        action => {
            let preview = action.preview(console, token.as_deref()).await?;
            tokio::spawn(execute(preview, address, console.globals.clone()))
        }
    };
    let said = task.await.map_err(|why| Error::new(Kind::Failed, format!("the action has failed: {why}")))??;
    Ok(json!({"said": sentences(&said)}))
}

/// Makes the moves one after the other, until one fails.
async fn migrate(client: Client, moves: Vec<Move>) -> Result<String, Error> {
    let mut migrated = Vec::new();
    for each in &moves {
        let request = Request::Cluster(admin::Request::Migrate { shards: each.shards.clone(), to: each.to });
        match client.request(request, Duration::MAX).await {
            Ok(Response::Cluster(admin::Response::Migrated(done))) => migrated.push(done),
            Ok(_) => return Err(unexpected(&client).into()),
            Err(why) => {
                return Err(Error::of(
                    Error::from(why.clone()).kind,
                    broken_off(connect::failure(why), each, &migrated),
                ));
            }
        }
    }
    Ok(if moves.is_empty() { "there is nothing to move".into() } else { migrated.iter().map(migrated_text).collect() })
}

/// Runs the command of a preview at a node, and returns what it prints.
async fn execute(preview: Preview, address: String, globals: Globals) -> Result<String, Error> {
    let cannot_run = |why: io::Error| {
        Error::new(
            Kind::Failed,
            format!("the command cannot be run: {why}. If the binary was replaced, restart `ringhold http`"),
        )
    };
    let mut command = Command::new(std::env::current_exe().map_err(cannot_run)?);
    command.arg(format!("--address={address}"));
    if !preview.arguments.iter().any(|argument| argument.starts_with("--deadline=")) {
        command.arg(format!("--deadline={}ms", globals.deadline.as_millis()));
    }
    for (flag, path) in [("--data-dir=", globals.data_dir), ("--tls=", globals.tls), ("--config=", globals.config)] {
        command.args(path.map(|path| [flag.as_ref(), path.as_os_str()].join("".as_ref())));
    }
    preview.folder.as_deref().map(reserve).transpose()?;
    // In a process group of its own, a Ctrl-C for `ringhold http` does not interrupt it.
    let output = command.args(&preview.arguments).stdin(Stdio::null()).process_group(0).output().await;
    if let Some(folder) = &preview.folder {
        // This succeeds only if nothing was written.
        let _ = fs::remove_dir(folder);
    }
    let output = output.map_err(cannot_run)?;
    let [said, failed] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let kind = match output.status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(exit::OK) => return Ok(said.into()),
        _ if is_denial(&failed) => Kind::Denied,
        Some(exit::USAGE) => Kind::Invalid,
        Some(exit::UNREACHABLE) => Kind::Unreachable,
        Some(exit::DEADLINE) => Kind::Deadline,
        Some(exit::FAILED | exit::ACTOR) => Kind::Conflict,
        _ => Kind::Failed,
    };
    Err(Error::new(kind, format!("{said}{}", failed.trim_start_matches("error: ")).trim_end()))
}

/// Creates a folder that only this user can read, and that did not exist.
fn reserve(folder: &Path) -> Result<(), Error> {
    let create = |folder, with_parents| DirBuilder::new().mode(0o700).recursive(with_parents).create(folder);
    let created = folder.parent().map_or(Ok(()), |parent| create(parent, true)).and_then(|()| create(folder, false));
    created.map_err(|why| {
        let what_to_do = if folder.exists() { "preview it again" } else { "name another folder with --files" };
        Error::new(Kind::Conflict, format!("{} cannot be created: {why}; {what_to_do}", folder.display()))
    })
}

/// Returns the lines of a command's output. Those of a table stay as they are.
fn sentences(text: &str) -> Vec<String> {
    let is_prose = |line: &str| !line.contains("  ");
    text.lines().map(|line| if is_prose(line) { sentence(line) } else { line.into() }).collect()
}

/// Quotes an argument as a shell needs it.
fn quoted(argument: &str) -> String {
    let is_plain = argument.chars().all(|c| c.is_ascii_alphanumeric() || "-_=./:,".contains(c));
    if is_plain { argument.into() } else { format!("'{}'", argument.replace('\'', r"'\''")) }
}
