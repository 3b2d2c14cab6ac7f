//! `program`: shows the revisions of the cluster's source file. The doc comments on [`Options`] are the text of `--help`.

use std::io::{IsTerminal, stdout};

use clap::{Args, Subcommand};
use ringhold_cluster::state::State;
use ringhold_wire::wire::program::{Program, RevisionSource};
use ringhold_wire::wire::python;

use super::backup::BACKUP;
use super::output::{Output, Table, printable};
use super::types::last_known;
use super::{Globals, config, connect, location};
use crate::backup;
use crate::client::admin::program::{nodes_of, program_json, rollback_to, source_json};
use crate::client::{self, Code};
use crate::config::Location;
use crate::exit::{self, Failure};
use crate::values;
use ringhold_node::runtime::time::utc;

#[derive(Args)]
pub(super) struct Options {
    #[command(subcommand)]
    command: Option<Command>,

    /// Read a backup instead of the running cluster: a directory, or s3://BUCKET/PREFIX
    #[arg(long, global = true, value_name = "DIR", value_parser = values::location())]
    backup: Option<Location>,

    /// Read the data directory instead of the running cluster; its node may be stopped
    #[arg(long, global = true, conflicts_with = "backup")]
    local: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Print the source file of a revision
    Source {
        /// The revision's number [default: the newest that a node runs]
        revision: Option<u32>,

        /// Print the Python file from which the revision was deployed, instead of its translation
        #[arg(long)]
        python: bool,
    },
}

pub(super) fn run(options: &Options, globals: &Globals, output: Output) -> Result<u8, Failure> {
    let show = |state: &State| match options.command {
        None => show_revisions(&state.program(), output),
        Some(Command::Source { revision, python }) => {
            show_source(state.find_source(revision).map_err(client::Error::Failed)?, python, output)
        }
    };
    if let Some(from) = &options.backup {
        return location::read(globals, from, BACKUP, |folder| show(&backup::read_state(&folder)?.1));
    }
    if options.local {
        return show(&last_state(globals)?);
    }
    let shown = connect::run(globals, async |admin| match options.command {
        None => show_revisions(&admin.program().await?, output),
        Some(Command::Source { revision, python }) => {
            show_source(admin.program_source(revision).await?, python, output)
        }
    });
    shown.map_err(|failure| match failure.code {
        exit::UNREACHABLE => failure.and("with `--local`, the command reads the data directory instead"),
        _ => failure,
    })
}

fn last_state(globals: &Globals) -> Result<State, Failure> {
    let data_dir = config::values(globals)?.node.data_dir;
    let member = last_known(&data_dir).ok_or_else(|| {
        let text = format!(
            "cannot read the program in {}: it has no readable record of a cluster. Name the directory of a node that has \
             run (`--data-dir`), or a backup (`--backup`)",
            data_dir.display()
        );
        Failure::coded(Code::NotFound, text)
    })?;
    Ok(member.known.state)
}

fn show_revisions(program: &Program, output: Output) -> Result<u8, Failure> {
    output.result(program_json(program), || {
        if program.revisions.is_empty() {
            return "the cluster keeps no program: no node has run a source file (`node start --actors`), or only with an earlier release\n".into();
        }
        let mut table = Table::new([">REVISION", "TIME (UTC)", "AUTHOR", "FILE", "TYPES", "RUNS ON"]);
        for revision in &program.revisions {
            let types: Vec<String> = revision.types.iter().map(|of| format!("{} v{}", of.name, of.version)).collect();
            let rollback = rollback_to(program, revision).map(|to| format!(" (rollback to {to})"));
            table.row([
                revision.number.to_string(),
                utc(revision.at_us),
                printable(&revision.author),
                printable(&revision.file) + &rollback.unwrap_or_default(),
                printable(&types.join(", ")),
                printable(&nodes_of(program, revision).join(", ")),
            ]);
        }
        table.text()
    });
    Ok(exit::OK)
}

/// A file or a pipe receives the exact text. A terminal must not interpret its control characters.
fn show_source(mut source: RevisionSource, is_python: bool, output: Output) -> Result<u8, Failure> {
    if is_python {
        source.revision.file = python::shown_name(&source.revision.file, &source.text);
        source.text = python::whole_file(&source.text);
        if source.text.is_empty() {
            let text = "cannot print the Python: this revision has none, because it was not deployed from a `.py` file";
            return Err(Failure::coded(Code::NotFound, text));
        }
    }
    output.result(source_json(&source), || {
        if stdout().is_terminal() {
            source.text.lines().map(|line| printable(&line.replace('\t', "    ")) + "\n").collect()
        } else {
            source.text.clone()
        }
    });
    Ok(exit::OK)
}
