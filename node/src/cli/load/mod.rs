//! Loads a file of CSV or JSON lines: `actor tell --file` sends a message for each row, and `actor import FILE` sets a state.
//!
//! The file is read twice. The first pass checks every row, so a mistake changes nothing. The second encodes the rows again, in
//! batches, so that memory does not grow with the size of the states. Both run on a thread, which keeps the connection alive.

pub mod args;
mod columns;
mod input;
mod loader;
mod number;
mod objects;
mod table;
#[cfg(test)]
mod tests;
mod value;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use ringhold_kernels::id::{ActorId, TypeId};
use ringhold_kernels::schema::Schema;
use ringhold_table::Row;
use serde_json::json;
use tokio::sync::mpsc;

use super::exit::{self, Failure};
use super::output::{self, Output, counted};
use super::tables::args::ImportArgs;
use super::tables::import::{check_rights, options, outcome, source};
use super::tables::scope::Scope;
use super::tables::waiting::{confirm, edit, interruptible, note, on_thread};
use super::{ActorArgs, Globals, MessageArgs, actor, backup, connect};
use crate::client::admin::Admin;
use crate::client::dynamic::{find_type, type_names};
use crate::client::{Existing, ImportOptions, Messages};
use crate::progress::Unit;
use args::{FileArgs, TellArgs};
use columns::Target;
use input::Input;
use loader::{Checked, Encoded, Loader};

/// The most rows and bytes in a batch. The nodes confirm each batch of messages before the next is sent.
const BATCH_ROWS_MAX: usize = 8_192;
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Sends one message, or one for each row of a file.
pub fn tell(globals: &Globals, args: TellArgs, output: Output) -> Result<u8, Failure> {
    let TellArgs { type_name, key_or_message, message, file, read } = args;
    let Some(path) = file else {
        if read != FileArgs::default() {
            return Err(Failure::usage("--key and the other options for a file need --file"));
        }
        let one =
            MessageArgs { actor: ActorArgs { type_name, key: key_or_message }, message: message.unwrap_or_default() };
        return actor::tell(globals, &one, output);
    };
    let (input, message) = (Input::read(&path)?, key_or_message);
    let work = async |admin: &Admin| {
        let types = admin.actor_types().await?;
        let found = find_type(&types, &type_name)?;
        let target = Target::message(&found.schema, &message, type_names(&types)).map_err(Failure::usage)?;
        let (loader, rows) = check(input, target, read.clone()).await?;
        if read.dry_run {
            return Ok(report_check(&loader, rows, output));
        }
        send(admin, &loader, found.type_id, rows).await?;
        let sent = json!({"type": type_name, "message": message, "sent": rows});
        output.result(sent, || format!("sent {} to actors of `{type_name}`\n", counted(rows, "message")));
        Ok(exit::OK)
    };
    // A node that is full or sheds load refuses messages, so connect as an ordinary client.
    connect::run_with(globals, |connection| connection.admin = false, work)
}

/// Sends the messages. A failure reports how far the nodes had got, because repeating the command would repeat messages.
async fn send(admin: &Admin, loader: &Arc<Loader>, type_id: TypeId, total: u64) -> Result<(), Failure> {
    let (client, mut progress) = (admin.client(), progress("messages sent"));
    // The number of confirmed rows, and the rows in flight with the places of the first and the last.
    let (mut accepted, mut in_flight) = (0u64, None);
    let sending = each_batch(loader, async |rows: Vec<Encoded>| {
        in_flight = rows.first().zip(rows.last()).map(|(first, last)| (rows.len(), first.place, last.place));
        let batch = Batch { type_id, rows };
        client.tell_many(&batch).await.map_err(|failed| failed.error)?;
        client.flush().await?;
        (accepted, in_flight) = (accepted + batch.rows.len() as u64, None);
        progress(total, accepted);
        Ok(())
    });
    let Err(failure) = interruptible(sending).await else { return Ok(()) };
    let unknown = in_flight.map(|(_, first, last)| {
        format!(
            " The rows from {} to {} may have been sent.",
            loader.input.describe(first),
            loader.input.describe(last)
        )
    });
    let (done, unknown) = (counted(accepted, "row"), unknown.unwrap_or_default());
    let details = Some(json!({"sent": accepted, "unconfirmed": in_flight.map_or(0, |(rows, ..)| rows)}));
    let line = format!("The nodes have accepted the first {done}.{unknown} No later row was sent");
    Err(Failure { details, ..failure.and(&line) })
}

struct Batch {
    type_id: TypeId,
    rows: Vec<Encoded>,
}

impl Messages for Batch {
    fn rows(&self) -> usize {
        self.rows.len()
    }

    fn to(&self, row: usize) -> (ActorId, usize) {
        (ActorId::new(self.type_id, self.rows[row].key), self.rows[row].bytes.len())
    }

    fn write(&self, row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&self.rows[row].bytes);
    }
}

/// Sets the state of an actor for each row of a file.
pub fn import(globals: &Globals, args: &ImportArgs, path: &Path, output: Output) -> Result<u8, Failure> {
    let Some(type_name) = &args.type_name else {
        let path = path.display();
        return Err(Failure::usage(format!(
            "cannot import {path}: name the actors' type with --type, or name an export's directory"
        )));
    };
    let input = Input::read(path)?;
    connect::run(globals, async |admin| {
        let scope = Scope::of(admin, args.tenant.as_deref()).await?;
        let schema = scope.schema(type_name)?;
        check_rights(&scope, [schema]).await?;
        let (loader, rows) = check(input, Target::state(schema, scope.names()), args.read.clone()).await?;
        if args.read.dry_run {
            return Ok(report_check(&loader, rows, output));
        }
        if !args.yes && rows > 0 {
            confirm(output, question(&scope, schema, rows, args.replace), "Import them?").await?;
        }
        let existing = if args.replace { Existing::Replace } else { Existing::Keep };
        let options = ImportOptions { existing, source: source("file", &args.folder), ..options(&scope) };
        let edited = edit(async {
            let (mut import, mut progress, mut done) =
                (scope.client.import(schema, options), progress("actors sent"), 0);
            each_batch(&loader, async |batch: Vec<Encoded>| {
                for row in &batch {
                    import
                        .push(Row { key: row.key, handled: row.handled, faults: row.faults, state: &row.bytes })
                        .await?;
                }
                done += batch.len() as u64;
                progress(rows, done);
                Ok(())
            })
            .await?;
            Ok(import.finish().await?)
        });
        let edited = edited.await?;
        let (created, replaced, kept) = (edited.created, edited.replaced, edited.kept);
        let value = json!({
            "tenant": scope.tenant,
            "created": created,
            "replaced": replaced,
            "kept": kept,
            "types": [{"type": schema.name, "created": created, "replaced": replaced, "kept": kept}],
            "left_out": [],
        });
        let imported = counted(created + replaced, "actor");
        output.result(value, || format!("{imported} imported into {}\n{}", scope.place(), outcome(schema, &edited)));
        Ok(exit::OK)
    })
}

fn question(scope: &Scope<'_>, schema: &Schema, rows: u64, replaces: bool) -> String {
    let existing = if replaces { "lose their present state" } else { "are kept as they are" };
    let (actors, place) = (scope.counted(rows, schema), scope.exact_place());
    format!("{actors} would be imported into {place}; actors that exist there {existing}")
}

/// Checks all rows, and prints the notes. Returns the number of rows.
async fn check(input: Input, target: Target, args: FileArgs) -> Result<(Arc<Loader>, u64), Failure> {
    let checking = on_thread(move || {
        let loader = Loader::new(input, target, args)?;
        let (total, mut progress) = (loader.input.text.len() as u64, backup::progress("checked"));
        let checked = loader.check(&mut |done| progress(total, done))?;
        Ok((loader, checked))
    });
    let (loader, Checked { rows, notes }) = interruptible(checking).await?;
    for line in &notes {
        note(line);
    }
    Ok((Arc::new(loader), rows))
}

fn report_check(loader: &Loader, rows: u64, output: Output) -> u8 {
    let text = || format!("{} of {} checked; nothing was changed\n", counted(rows, "row"), loader.input.name);
    output.result(json!({"checked": rows}), text);
    exit::OK
}

/// Encodes the rows on a thread, and passes them to `take` in their order.
async fn each_batch(
    loader: &Arc<Loader>,
    mut take: impl AsyncFnMut(Vec<Encoded>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (loader, (to, mut batches)) = (loader.clone(), mpsc::channel::<Vec<Encoded>>(1));
    let encoding = on_thread(move || {
        let mut batch = Vec::new();
        loader.encode(&mut |row| {
            let is_full = batch.len() + 1 == BATCH_ROWS_MAX || (batch.len() + 1) * row.bytes.len() >= BATCH_BYTES_MAX;
            batch.push(row);
            if is_full && to.blocking_send(std::mem::take(&mut batch)).is_err() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        // If the receiver is gone, it has reported its own failure.
        let _ = to.blocking_send(batch);
        Ok(())
    });
    let taking = async {
        while let Some(batch) = batches.recv().await {
            take(batch).await?;
        }
        Ok::<(), Failure>(())
    };
    tokio::try_join!(encoding, taking).map(drop)
}

fn progress(what: &'static str) -> impl FnMut(u64, u64) {
    backup::progress_in(Unit { text: output::number, what })
}
