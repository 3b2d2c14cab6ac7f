//! Runs a consumer for `events follow` and `events forward`. Both acknowledge only what their sink has taken.

use std::io::stdout;
use std::ops::Range;
use std::os::fd::AsFd;
use std::time::Duration;

use ringhold_actor::json::TypeNames;
use rustix::fs::{FileType, fdatasync, fstat};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{Named, Running};
use crate::cli::output::{self, Output, counted};
use crate::cli::tables::cursor::unread;
use crate::cli::tables::waiting::{on_thread, print, until_signal};
use crate::cli::{Globals, connect};
use crate::client::admin::Admin;
use crate::client::dynamic::{event_json, find_type, gap_json, type_names};
use crate::client::{Client, Code, EventBatch, Options, Untyped};
use crate::exit::{self, Failure};
use crate::progress::note;
use crate::webhook::Webhook;

/// With `--until-empty`, how long there must be no batch before the backlog is looked up.
const QUIET_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause between checks of a pipe whose reader is slow.
const READER_INTERVAL_MAX: Duration = Duration::from_millis(50);

type Batch = EventBatch<Untyped>;

pub enum Sink {
    Stdout,
    Webhook(Box<Webhook>),
}

struct Runner<'a> {
    named: &'a Named,
    names: TypeNames,
    /// How many events the sink has taken.
    delivered: u64,
}

pub fn run(globals: &Globals, running: &Running, sink: &Sink, output: Output) -> Result<u8, Failure> {
    let named = &running.named;
    let adjust = |options: &mut Options| {
        named.adjust(options, globals);
        // The command runs until it is interrupted, so it waits for a lost node indefinitely.
        options.reconnect_limit = None;
    };
    connect::run_with(globals, adjust, async |admin: &Admin| {
        let types = admin.actor_types().await?;
        let schema = &find_type(&types, &named.type_name)?.schema;
        let mut runner = Runner { named, names: type_names(&types), delivered: 0 };
        let consuming = async {
            let mut consumer = admin.client().consumer_of(schema, &named.consumer).await?;
            if running.accept_gaps {
                consumer.accept_gaps();
            }
            note(&match sink {
                Sink::Stdout => format!("running {}; Ctrl-C stops it", named.describe()),
                Sink::Webhook(to) => format!("running {}, which posts to {to}; Ctrl-C stops it", named.describe()),
            });
            loop {
                let limit = if running.until_empty { QUIET_INTERVAL } else { Duration::MAX };
                let goes_on = match timeout(limit, consumer.next()).await {
                    Ok(batch) => runner.deliver(&batch?, sink).await?,
                    Err(_) => !is_empty(admin.client(), named).await,
                };
                if !goes_on {
                    return Ok(());
                }
            }
        };
        let ended = until_signal(async {
            tokio::select! {
                () = output::reader_gone(), if matches!(sink, Sink::Stdout) => Ok(()),
                ended = consuming => ended,
            }
        });
        if ended.await?.is_none() && running.until_empty {
            return Err(Failure::new(exit::FAILED, "interrupted: the unacknowledged events stay stored"));
        }
        output::written().map_err(|failure| failure.and("the events that were not written stay stored"))?;
        if let Sink::Webhook(_) = sink {
            let count = runner.delivered;
            output.result(json!({"forwarded": count}), || format!("forwarded {}\n", counted(count, "event")));
        }
        Ok(exit::OK)
    })
}

/// Returns whether all shards report that the consumer has no backlog.
async fn is_empty(client: &Client, named: &Named) -> bool {
    let consumers = client.consumers().await.unwrap_or_default();
    consumers.iter().any(|of| named.is(of) && of.unacknowledged == 0 && !of.is_partial)
}

impl Runner<'_> {
    /// Returns false if stdout takes no more events.
    async fn deliver(&mut self, batch: &Batch, sink: &Sink) -> Result<bool, Failure> {
        if let Some(gap) = batch.gap() {
            note(&format!("gap: {gap}"));
        }
        let count = batch.events().len();
        let Sink::Webhook(webhook) = sink else {
            let is_taken = print_all(self.lines(batch)).await?;
            return if is_taken { ack(batch, 0..count).await.map(|()| true) } else { Ok(false) };
        };
        // A batch with only a gap needs a request too.
        for start in (0..count.max(1)).step_by(webhook.events_max) {
            let part = start..count.min(start + webhook.events_max);
            let gap = batch.gap().filter(|_| start == 0);
            let events: Value = part.clone().map(|index| event_json(&batch.event(index), &self.names)).collect();
            let Named { type_name, consumer, .. } = self.named;
            let body = json!({"type": type_name, "consumer": consumer, "events": events, "gap": gap_json(gap)});
            // Two gaps can have the same body.
            let salt = gap.map(|_| batch.receipt()).unwrap_or_default();
            webhook.post(body.to_string().into(), &salt, async || until_fenced(batch).await).await?;
            self.delivered += part.len() as u64;
            ack(batch, part).await?;
        }
        Ok(true)
    }

    fn lines(&self, batch: &Batch) -> Vec<u8> {
        let gap = batch.gap().map(|gap| json!({"gap": gap_json(Some(gap))}));
        let mut lines = Vec::new();
        for line in gap.into_iter().chain(batch.events().map(|event| event_json(&event, &self.names))) {
            serde_json::to_writer(&mut lines, &line).expect("writing to memory cannot fail");
            lines.push(b'\n');
        }
        lines
    }
}

/// Acknowledges a part of a batch, and waits for unavailable shards indefinitely.
async fn ack(batch: &Batch, part: Range<usize>) -> Result<(), Failure> {
    loop {
        match batch.ack_part(part.clone()).await {
            Err(error) if error.code() == Code::DeadlineExceeded => note(&format!("{error}; trying again")),
            acked => return Ok(acked?),
        }
    }
}

/// Resolves only if the consumer is fenced now.
async fn until_fenced(batch: &Batch) -> Failure {
    match batch.check_claim().await {
        Err(error) if error.code() == Code::ConsumerFenced => error.into(),
        _ => std::future::pending().await,
    }
}

/// Prints lines, and waits until a pipe's reader has taken them or a file has them on disk. Returns false if stdout has refused them.
async fn print_all(lines: Vec<u8>) -> Result<bool, Failure> {
    print(lines).await?;
    let mut pause = Duration::from_millis(1);
    loop {
        match unread(stdout().as_fd()).filter(|_| output::is_open()) {
            None => return Ok(false),
            Some(0) => break,
            Some(_) => sleep(pause).await,
        }
        pause = READER_INTERVAL_MAX.min(pause * 2);
    }
    if fstat(stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile) {
        let failed = |error| Failure::new(exit::FAILED, format!("cannot write the events to disk: {error}"));
        on_thread(move || fdatasync(stdout()).map_err(failed)).await?;
    }
    Ok(true)
}
