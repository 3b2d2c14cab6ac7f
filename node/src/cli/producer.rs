//! `producer`: lists and deletes named producers. The doc comments on [`Command`] are the text of `--help`.

use clap::Subcommand;
use serde_json::json;

use super::output::{Output, Table, number, printable};
use super::{Globals, connect};
use crate::client::{Options, ProducerInfo};
use crate::exit::{self, Failure};
use crate::values::producer_name;
use ringhold_node::runtime::time::utc;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the producers with their positions
    List {
        /// Their tenant, if not your own
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },

    /// Delete a producer and stop its running instance; loading its source again would repeat all messages
    Delete {
        /// The producer's name
        #[arg(value_parser = producer_name)]
        name: String,

        /// Its tenant, if not your own
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,

        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

pub(super) fn run(command: &Command, globals: &Globals, output: Output) -> Result<u8, Failure> {
    let (Command::List { tenant } | Command::Delete { tenant, .. }) = command;
    if let Command::Delete { name, yes: false, .. } = command {
        let what = format!("the producer `{}` would forget which messages it has sent", printable(name));
        output.confirm(&what, "Delete it?")?;
    }
    let adjust = |options: &mut Options| {
        connect::as_sender(options, tenant.as_deref());
        options.stuck_after = globals.deadline;
    };
    connect::run_with(globals, adjust, async |admin| {
        match command {
            Command::List { .. } => {
                let producers = admin.client().producers().await?;
                output.result(json!({"producers": producers}), || list_text(&producers));
            }
            Command::Delete { name, .. } => {
                admin.client().delete_producer(name).await?;
                output.result(json!({"deleted": name}), || format!("deleted the producer `{}`\n", printable(name)));
            }
        }
        Ok(exit::OK)
    })
}

fn list_text(producers: &[ProducerInfo]) -> String {
    if producers.is_empty() {
        return "there are no producers\n".into();
    }
    let mut table = Table::new(["NAME", ">POSITION", "LAST ACTIVE (UTC)"]);
    for producer in producers {
        table.row([printable(&producer.name), number(producer.position), utc(producer.active_us)]);
    }
    table.text()
}
