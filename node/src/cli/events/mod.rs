//! `events`: manages the consumers of events, and runs one that prints them or posts them to a webhook. The doc comments on
//! [`Command`] and its arguments are the text of `--help`.

mod run;

use clap::{Args, Subcommand};
use ringhold_wire::wire::events::check_name;
use serde_json::{Value, json};

use super::output::{Output, Table, number, printable, span};
use super::{Globals, connect};
use crate::client::dynamic::{consumer_json, find_type};
use crate::client::{ConsumerInfo, Options};
use crate::exit::{self, Failure};
use crate::webhook::{Webhook, WebhookArgs};
use ringhold_node::runtime::time::utc;
use run::Sink;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the consumers with their lag
    List {
        /// Their tenant, if not your own
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },

    /// Create a consumer unless it exists, so that no event is dropped before it has acknowledged it
    Create(Named),

    /// Print a consumer's events as JSON lines and acknowledge them, until SIGTERM or SIGINT
    ///
    /// It creates the consumer if necessary, and stops its running instance. Events are acknowledged once the reader of a
    /// pipe has taken them, or once a file has them on disk.
    Follow(Running),

    /// Post a consumer's events to a webhook and acknowledge them, until SIGTERM or SIGINT
    ///
    /// It creates the consumer if necessary, and stops its running instance. A request is repeated until its status is 2xx.
    /// The status 410 ends the command.
    Forward {
        #[command(flatten)]
        running: Running,
        #[command(flatten)]
        webhook: WebhookArgs,
    },

    /// Delete a consumer with its unacknowledged events, and stop its running instance
    Delete {
        #[command(flatten)]
        named: Named,

        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args)]
pub(super) struct Named {
    /// The actor type that emits the events
    #[arg(value_name = "TYPE")]
    type_name: String,

    /// The consumer's name
    #[arg(long, value_name = "NAME", value_parser = |text: &str| check_name(text).map(|()| text.to_owned()))]
    consumer: String,

    /// Its tenant, if not your own
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

#[derive(Args)]
pub(super) struct Running {
    #[command(flatten)]
    named: Named,

    /// Exit once the consumer has acknowledged all stored events
    #[arg(long)]
    until_empty: bool,

    /// Report events that were dropped as a gap and continue, instead of exiting with 1
    #[arg(long)]
    accept_gaps: bool,
}

impl Named {
    fn describe(&self) -> String {
        format!("the consumer `{}` of `{}`", printable(&self.consumer), printable(&self.type_name))
    }

    fn to_json(&self) -> Value {
        json!({"type": self.type_name, "name": self.consumer})
    }

    fn is(&self, listed: &ConsumerInfo) -> bool {
        listed.type_name == self.type_name && listed.name == self.consumer
    }

    /// Adjusts the options for opening the consumer.
    fn adjust(&self, options: &mut Options, globals: &Globals) {
        connect::as_sender(options, self.tenant.as_deref());
        options.stuck_after = globals.deadline;
    }
}

pub(super) fn run(command: &Command, globals: &Globals, output: Output) -> Result<u8, Failure> {
    match command {
        Command::List { tenant } => list(globals, tenant.as_deref(), output),
        Command::Create(named) => create(globals, named, output),
        Command::Follow(running) => run::run(globals, running, &Sink::Stdout, output),
        Command::Forward { running, webhook } => {
            run::run(globals, running, &Sink::Webhook(Box::new(Webhook::new(webhook)?)), output)
        }
        Command::Delete { named, yes } => delete(globals, named, *yes, output),
    }
}

/// Keeps the connection of an administrator, which a node accepts even if events have filled its memory.
fn for_tenant(tenant: Option<&str>) -> impl FnOnce(&mut Options) {
    move |options| tenant.into_iter().for_each(|tenant| options.act_for(tenant))
}

fn list(globals: &Globals, tenant: Option<&str>, output: Output) -> Result<u8, Failure> {
    connect::run_with(globals, for_tenant(tenant), async |admin| {
        let consumers = admin.client().consumers().await?;
        let described: Value = consumers.iter().map(consumer_json).collect();
        output.result(json!({"consumers": described}), || list_text(&consumers));
        Ok(exit::OK)
    })
}

fn list_text(consumers: &[ConsumerInfo]) -> String {
    if consumers.is_empty() {
        return "there are no consumers\n".into();
    }
    let mut table = Table::new(["TYPE", "CONSUMER", ">UNACKNOWLEDGED", ">LAG", "LAST OPENED (UTC)"]);
    for of in consumers {
        let lag = if of.unacknowledged == 0 { "-".into() } else { span(of.lag_us / 1_000) };
        let opened = if of.is_ready { utc(of.opened_us) } else { "incomplete: open it again".into() };
        table.row([printable(&of.type_name), printable(&of.name), number(of.unacknowledged), lag, opened]);
    }
    let is_partial = consumers.iter().any(|of| of.is_partial);
    table.text() + if is_partial { "some shards are unavailable, so their events are not counted\n" } else { "" }
}

fn create(globals: &Globals, named: &Named, output: Output) -> Result<u8, Failure> {
    let create = async |admin: &crate::client::admin::Admin| {
        let exists = admin.client().consumers().await?.iter().any(|of| named.is(of) && of.is_ready);
        if !exists {
            let types = admin.actor_types().await?;
            admin.client().consumer_of(&find_type(&types, &named.type_name)?.schema, &named.consumer).await?;
        }
        let what = named.describe();
        let text = || if exists { format!("{what} already exists\n") } else { format!("created {what}\n") };
        output.result(json!({"consumer": named.to_json(), "created": !exists}), text);
        Ok(exit::OK)
    };
    connect::run_with(globals, |options| named.adjust(options, globals), create)
}

fn delete(globals: &Globals, named: &Named, is_confirmed: bool, output: Output) -> Result<u8, Failure> {
    if !is_confirmed {
        output.confirm(&format!("{} would lose its unacknowledged events", named.describe()), "Delete it?")?;
    }
    connect::run_with(globals, for_tenant(named.tenant.as_deref()), async |admin| {
        admin.client().delete_consumer(&named.type_name, &named.consumer).await?;
        output.result(json!({"deleted": named.to_json()}), || format!("deleted {}\n", named.describe()));
        Ok(exit::OK)
    })
}
