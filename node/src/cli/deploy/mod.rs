//! `deploy`: makes all nodes switch to another revision of the program. The doc comments on [`Options`] are the text of `--help`.

mod plan;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ringhold_actor::schema::lineage::Edits;
use ringhold_wire::wire::program::{DeployProgress, DeploySource, Deployed, NodeProgress};
use serde_json::{Value, json};

use super::output::{Output, counted, printable};
use super::{Globals, connect};
use crate::client::Code;
use crate::client::admin::deploy::{check_progress, outlast_deploy, unconverted};
use crate::exit::{self, Failure};
use crate::source::checker;
use crate::values;

#[derive(Args)]
pub(super) struct Options {
    /// A Rust file with all actor types of the program. The command of the Python package also takes a Python file
    #[arg(value_parser = values::path(), required_unless_present = "rollback")]
    file: Option<PathBuf>,

    /// Return to an earlier revision [default: the one that the last deployed file has replaced]
    #[arg(long, value_name = "REVISION", num_args = 0..=1, conflicts_with = "file")]
    rollback: Option<Option<u32>>,

    /// Have the nodes compile and check the revision, print what it would change, and deploy nothing
    #[arg(long)]
    check: bool,

    /// Discard the values of a field that the revision removes, or those that do not fit its new type. May be repeated
    #[arg(long, value_name = "TYPE.FIELD")]
    drop: Vec<String>,

    /// Keep the values of a field, a message or a variant under its new name. May be repeated
    #[arg(long, value_name = "TYPE.OLD=NEW", value_parser = parse_rename)]
    rename: Vec<(String, String)>,

    /// How long to wait for the nodes to start the revision, once all have compiled it
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = values::time)]
    wait: Duration,
}

fn parse_rename(text: &str) -> Result<(String, String), String> {
    let parts =
        text.split_once('=').filter(|(path, name)| path.contains('.') && !name.is_empty() && !name.contains('.'));
    let (path, name) = parts.ok_or("write the old path and only the new name, such as `account.balance=cents`")?;
    Ok((path.into(), name.into()))
}

pub(super) fn run(options: &Options, globals: &Globals, output: Output) -> Result<u8, Failure> {
    let source = match &options.file {
        Some(path) if path.extension().is_some_and(|extension| extension == "py") => {
            let text = "cannot deploy a Python file without the Python package: install it, and run `python -m ringhold deploy`";
            return Err(Failure::coded(Code::InvalidSource, text));
        }
        Some(path) => {
            let name = printable(&path.display().to_string());
            let text = checker::read(path, &name)?;
            checker::check_text(&text, &name)?;
            DeploySource::File { file: path.file_name().unwrap_or_default().to_string_lossy().into_owned(), text }
        }
        None => DeploySource::Rollback(options.rollback.flatten()),
    };
    let edits =
        Edits { drops: options.drop.clone(), renames: options.rename.clone(), is_rollback: options.file.is_none() };
    if options.check {
        let checked = connect::run(globals, async |admin| Ok(admin.check_deploy(source, edits).await?))?;
        let value =
            json!({"sha256": checked.revision.sha256, "changed": checked.is_new, "plan": plan::to_json(&checked.plan)});
        output.result(value, || check_summary(&checked));
        return Ok(exit::OK);
    }
    let members = connect::run(globals, async |admin| Ok(admin.owners().await?.nodes))?;
    let adjust = |client: &mut _| outlast_deploy(client, members.into_iter().map(|(_, address)| address));
    connect::run_with(globals, adjust, async |admin| {
        let deployed = admin.deploy(source, edits).await?;
        let number = deployed.revision.number;
        let progress = admin.await_deploy(number, options.wait).await.map_err(|error| {
            if error.code() == Code::DataLoss {
                return Failure::from(error);
            }
            Failure::from(error)
                .and(&format!("Revision {number} was deployed, but it is not known whether the nodes run it"))
        })?;
        check_progress(&deployed, &progress).map_err(|failed| {
            let text = failed.text.lines().map(printable).collect::<Vec<_>>().join("\n");
            Failure { details: Some(to_json(&deployed, &progress)), ..Failure::coded(failed.code(), text) }
        })?;
        output.result(to_json(&deployed, &progress), || summary(&deployed, &progress));
        Ok(exit::OK)
    })
}

/// Returns the longest time for which a node has served no clients.
fn pause_ms(deployed: &Deployed, progress: &DeployProgress) -> Option<u64> {
    let pauses = progress.nodes.values().filter_map(|node| match node {
        NodeProgress::Runs { pause_ms, .. } => *pause_ms,
        _ => None,
    });
    pauses.max().filter(|_| deployed.is_new)
}

fn check_summary(checked: &Deployed) -> String {
    let verdict = match checked.revision.number {
        _ if checked.is_new && checked.plan.is_empty() => "no layout changes, and the nodes accept the revision".into(),
        _ if checked.is_new => "the nodes accept the revision".into(),
        number => format!("this text is revision {number}, which is deployed already"),
    };
    format!("{}{verdict}; nothing was deployed\n", plan::text(&checked.plan))
}

fn summary(deployed: &Deployed, progress: &DeployProgress) -> String {
    let running = progress.nodes.values().filter(|node| matches!(node, NodeProgress::Runs { .. })).count();
    let mut text = plan::text(&deployed.plan);
    text.push_str(&format!("revision {} runs on {}", deployed.revision.number, counted(running as u64, "node")));
    if let Some(pause_ms) = pause_ms(deployed, progress) {
        text.push_str(&format!("; clients paused for {:.1} s", pause_ms as f64 / 1_000.0));
    }
    text.push_str(if deployed.is_new { "\n" } else { " already; nothing has changed\n" });
    for (name, _) in progress.nodes.iter().filter(|(_, node)| **node == NodeProgress::Down) {
        text.push_str(&format!("node `{}` is down, and starts this revision when it returns\n", printable(name)));
    }
    text + &plan::unconverted_text(&unconverted(deployed, progress))
}

fn to_json(deployed: &Deployed, progress: &DeployProgress) -> Value {
    let node_json = |(name, node): (&String, &NodeProgress)| {
        let (state, reason) = match node {
            NodeProgress::Runs { .. } => ("running", None),
            NodeProgress::Waits(why) => ("waiting", Some(why)),
            NodeProgress::Failed(why) => ("failed", Some(why)),
            NodeProgress::Down => ("down", None),
        };
        json!({"name": name, "state": state, "reason": reason})
    };
    json!({
        "revision": deployed.revision.number,
        "sha256": deployed.revision.sha256,
        "changed": deployed.is_new,
        "pause_ms": pause_ms(deployed, progress),
        "plan": plan::to_json(&deployed.plan),
        "unconverted": plan::unconverted_json(&unconverted(deployed, progress)),
        "nodes": progress.nodes.iter().map(node_json).collect::<Value>(),
    })
}
