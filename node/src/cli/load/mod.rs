//! Loads a file of CSV or JSON lines: `actor tell --file` sends a message for each row, and `actor import FILE` sets a state.
//!
//! The text is read three times. The first pass decides the format of each column. The second checks every row, so a mistake changes
//! nothing. The third encodes the rows again, in batches, so that memory does not grow with the size of the states. All run on a
//! thread, which keeps the connection alive.

pub mod args;
mod batch;
mod report;
mod resume;

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::id::{ActorId, Recipient};
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::packed::payload::Codec;
use ringhold_table::Row;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::output::{self, Output, counted};
use super::stop::Stop;
use super::tables::args::ImportArgs;
use super::tables::import::{check_rights, options, outcome, source};
use super::tables::scope::Scope;
use super::tables::waiting::on_thread;
use super::{ActorArgs, Globals, MessageArgs, actor, backup, connect};
use crate::client::Client;
use crate::client::admin::{ActorType, Admin};
use crate::client::delivery::Delivery;
use crate::client::dynamic::{find_type, type_names};
use crate::client::{Code, Edited, Existing, Import, ImportOptions, Options, Producer};
use crate::exit::{self, Failure};
use crate::load::columns::Target;
use crate::load::input::Input;
use crate::load::loader::{Checked, Encoded, Loader};
use crate::load::options::FileArgs;
use crate::progress::Unit;
use crate::progress::note;
use args::TellArgs;
use batch::{Batch, each_batch};
use report::Refused;
use resume::Resume;

/// The messages for one node that may wait to become durable. This bounds the memory, and the uncertain rows after a failure.
const RETAINED_BYTES_MAX: usize = 4 << 20;
const DELAY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Sends one message, or one for each row of a file.
pub fn tell(globals: &Globals, args: TellArgs, output: Output) -> Result<u8, Failure> {
    let TellArgs {
        type_name,
        key_or_message,
        message,
        file,
        tenant,
        idempotency_key,
        producer,
        complete,
        after_restore,
        read,
    } = args;
    let Some(path) = file else {
        if read != FileArgs::default() || producer.is_some() {
            return Err(Failure::usage("--key, --producer and the other options for a file need --file"));
        }
        let one = MessageArgs {
            actor: ActorArgs { type_name, key: key_or_message },
            message: message.unwrap_or_default(),
            idempotency_key,
        };
        return actor::tell(globals, &one, tenant.as_deref(), output);
    };
    let mut stop = Stop::listen(output)?;
    let (input, message) = (Input::read(&path)?, key_or_message);
    let work = async |admin: &Admin, types: &[ActorType]| {
        let found = find_type(types, &type_name)?;
        let target = || Target::message(&found.schema, &message, type_names(types)).map_err(Failure::usage);
        target()?;
        let (loader, rows, resumed) = match &producer {
            Some(name) => {
                let resume = Resume::read(admin.client(), name, after_restore).await?;
                let (loader, rows) = check_finished(input, &target, &read, complete, resume.before.reached).await?;
                let compared = resume.compare(loader.clone(), found.schema.clone(), rows).await?;
                (loader, rows, Some((resume, compared)))
            }
            None => {
                let (loader, rows) = check(input, target()?, read.clone()).await?;
                (loader, rows, None)
            }
        };
        if read.dry_run {
            let skipped = resumed.map(|(resume, _)| resume.before.position);
            let unfinished = report::unfinished(&loader.input, rows, "would be loaded");
            return unfinished.map_or_else(|| Ok(report_check(&loader, rows, skipped, output)), Err);
        }
        let (opened, is_resumed) = match resumed {
            Some((resume, compared)) => {
                let (opened, is_resumed) = resume.open(compared).await?;
                (Some(opened), is_resumed)
            }
            None => (None, false),
        };
        let skipped = opened.as_ref().map_or(0, Producer::position);
        let unfinished = report::unfinished(&loader.input, rows, "reached the cluster");
        let refused = send(admin, (opened, is_resumed), &loader, &found.schema, rows, &mut stop).await;
        let also = if unfinished.is_some() { "The last line was left out, because no line break ends it" } else { "" };
        let warning = refused.map_err(|failure| failure.and(also))?.warning();
        warning.iter().for_each(|line| note(line));
        if let Some(failure) = unfinished {
            return Err(report::with_details(failure, json!({"sent": rows, "unconfirmed": 0})));
        }
        let mut sent = json!({"type": type_name, "message": message, "sent": rows, "refused": 0, "refused_exact": warning.is_none()});
        if producer.is_some() {
            sent["skipped"] = skipped.into();
        }
        output.result(sent, || {
            let before = format!(", after {} that earlier runs had loaded", counted(skipped, "row"));
            let before = if skipped > 0 { &before } else { "" };
            format!("sent {} to actors of `{type_name}`{before}\n", counted(rows - skipped, "message"))
        });
        Ok(exit::OK)
    };
    let adjust = |options: &mut Options| {
        connect::as_sender(options, tenant.as_deref());
        options.retained_bytes = RETAINED_BYTES_MAX;
    };
    connect::run_sender(globals, &type_name, adjust, work)
}

/// Prints the reason once, if a node reports why it holds back the messages.
async fn report_delay(client: &Client) -> Infallible {
    loop {
        sleep(DELAY_POLL_INTERVAL).await;
        if let Some(cause) = client.cause_of_delay() {
            note(&cause);
            break;
        }
    }
    std::future::pending().await
}

/// Sends the messages, and waits until they are durable and handled. A failure reports how far the load got, because without a
/// producer, repeating the command would repeat messages.
async fn send(
    admin: &Admin,
    (mut producer, is_resumed): (Option<Producer>, bool),
    loader: &Arc<Loader>,
    schema: &Schema,
    total: u64,
    stop: &mut Stop,
) -> Result<Refused, Failure> {
    let client = producer.as_ref().map_or(admin.client(), Producer::client).clone();
    let (type_id, codec) = (schema.type_id(), Codec::of(&schema.message));
    let mut delivery = Delivery::new(&client);
    let skipped = producer.as_ref().map_or(0, Producer::position);
    let finish = async |delivery: &mut Delivery, producer: &mut Option<Producer>| {
        delivery.finish().await?;
        if let Some(producer) = producer {
            producer.flush().await?;
        }
        Ok(())
    };
    let sending = async {
        let (mut progress, mut seen) = (progress("messages sent"), 0);
        let tell = async |batch: Batch| {
            for row in batch.rows().skip(skipped.saturating_sub(seen) as usize) {
                let to = Recipient { id: ActorId::new(type_id, row.key), form: row.form };
                let payload = codec.pack(row.bytes);
                match &mut producer {
                    Some(producer) => delivery.produce(producer, to, &payload).await?,
                    None => delivery.tell(to, &payload).await?,
                }
            }
            seen += batch.rows().len() as u64;
            progress(total, seen);
            Ok(())
        };
        each_batch(loader, tell).await?;
        finish(&mut delivery, &mut producer).await
    };
    let ended = tokio::select! {
        biased;
        ended = stop.or(sending) => ended,
        never = report_delay(&client) => match never {},
    };
    if ended.is_err() && stop.is_requested() {
        note("waiting until the sent rows are durable; interrupt again to stop at once");
        // The report describes whatever this achieves.
        let _ = timeout(admin.timeout(), stop.or(finish(&mut delivery, &mut producer))).await;
    }
    let (durable, sent) = (skipped + delivery.durable(), skipped + delivery.sent());
    let mut refused = Refused::of(&delivery, skipped);
    refused.doubt = refused.doubt.or(is_resumed.then_some("it leaves out the rows that earlier runs have sent"));
    if let Some(producer) = &producer {
        // Closing spares the nodes a timeout.
        let _ = timeout(connect::CLOSE_TIMEOUT, producer.client().clone().close()).await;
    }
    let failure = match (ended, refused.code()) {
        (Ok(()), None) => return Ok(refused),
        (Ok(()), Some(code)) => {
            let text = format!(
                "some rows of {} were refused; the others of its {} are durable",
                loader.input.name,
                output::number(total)
            );
            report::with_details(
                Failure { code: exit::ACTOR, ..Failure::coded(code, text) },
                json!({"sent": total, "unconfirmed": 0}),
            )
        }
        (Err(failure), _) if producer.is_some() => {
            let may_repeat = failure.cause != Some(Code::ProducerFenced);
            let failure = refused.add_to(report::progress(failure, loader, [durable, sent, total]), loader);
            let remedy =
                if may_repeat { "Run the same command again to continue: no row is handled twice" } else { "" };
            return Err(report::with_details(failure.and(remedy), json!({"retry_safe": may_repeat})));
        }
        (Err(failure), _) => report::progress(failure, loader, [durable, sent, total]),
    };
    let failure = refused.add_to(failure, loader);
    // The code is that of one message, but a retry would repeat them all.
    Err(if sent > 0 { report::with_details(failure, json!({"retry_safe": false})) } else { failure })
}

/// Sets the state of an actor for each row of a file.
pub fn import(globals: &Globals, args: &ImportArgs, path: &Path, output: Output) -> Result<u8, Failure> {
    let Some(type_name) = &args.type_name else {
        let path = path.display();
        return Err(Failure::usage(format!(
            "cannot import {path}: name the actors' type with --type, or name an export's directory"
        )));
    };
    let mut stop = Stop::listen(output)?;
    let input = Input::read(path)?;
    connect::run(globals, async |admin| {
        let scope = Scope::of(admin, args.tenant.as_deref()).await?;
        let schema = scope.schema(type_name)?;
        check_rights(&scope, [schema]).await?;
        let (loader, rows) = check(input, Target::state(schema, scope.names()), args.read.clone()).await?;
        if args.read.dry_run {
            return Ok(report_check(&loader, rows, None, output));
        }
        if !args.yes && rows > 0 {
            let what = question(&scope, schema, rows, args.replace);
            on_thread(move || output.confirm(&what, "Import them?")).await?;
        }
        let existing = if args.replace { Existing::Replace } else { Existing::Keep };
        let options = ImportOptions { existing, source: source("file", &args.folder), ..options(&scope) };
        let edited = set_states(scope.client.import(schema, options), &loader, rows, &mut stop).await?;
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

/// Imports the rows. A failure reports how far the load got.
async fn set_states(mut import: Import, loader: &Arc<Loader>, total: u64, stop: &mut Stop) -> Result<Edited, Failure> {
    let (mut durable, mut sent) = (0, 0);
    let importing = async {
        let mut progress = progress("actors sent");
        let push = async |batch: Batch| {
            for Encoded { key, form, handled, faults, bytes, .. } in batch.rows() {
                sent += 1;
                import.push(Row { key, handled: form.join(handled), faults, state: bytes }).await?;
                durable = sent - import.pending();
            }
            progress(total, sent);
            Ok(())
        };
        each_batch(loader, push).await?;
        Ok(import.finish().await?)
    };
    let ended = stop.or(importing).await;
    ended.map_err(|failure| {
        report::progress(failure, loader, [durable, sent, total]).and("An import can be repeated safely")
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
        let (total, mut progress) = (input.text.len() as u64, backup::progress("checked"));
        let loader = Loader::new(input, target, args, &mut |done| progress(total, done / 2))?;
        let checked = loader.check(&mut |done| progress(total, total.midpoint(done)))?;
        Ok((loader, checked))
    });
    let (loader, Checked { rows, notes }) = checking.await?;
    for line in &notes {
        note(line);
    }
    Ok((Arc::new(loader), rows))
}

/// Like [`check`], but holds back a last line that may be unfinished, because a producer could never take it back. Earlier runs have
/// loaded up to `reached` rows.
async fn check_finished(
    mut input: Input,
    target: &impl Fn() -> Result<Target, Failure>,
    args: &FileArgs,
    is_complete: bool,
    reached: u64,
) -> Result<(Arc<Loader>, u64), Failure> {
    if !is_complete {
        input.hold_back_unfinished_line(args.is_json(&input));
    }
    if !input.text.trim().is_empty() {
        let (loader, rows) = check(input, target()?, args.clone()).await?;
        if rows >= reached || loader.input.unfinished.is_none() {
            return Ok((loader, rows));
        }
        input = Arc::into_inner(loader).expect("the check has ended").input;
    } else if reached == 0 {
        return Err(report::unfinished(&input, 0, "were found").expect("a file is not empty"));
    }
    // An earlier run has loaded that line.
    check(input.with_unfinished_line(), target()?, args.clone()).await
}

/// Reports a dry run. `skipped` is the position of its producer.
fn report_check(loader: &Loader, rows: u64, skipped: Option<u64>, output: Output) -> u8 {
    let mut value = json!({"checked": rows});
    let mut text = format!("{} of {} checked; nothing was changed\n", counted(rows, "row"), loader.input.name);
    if let Some(skipped) = skipped {
        value["skipped"] = skipped.into();
        text += &format!("earlier runs have loaded {}\n", counted(skipped, "row"));
    }
    output.result(value, || text);
    exit::OK
}

fn progress(what: &'static str) -> impl FnMut(u64, u64) {
    backup::progress_in(Unit { text: output::number, what })
}
