//! Runs a consumer for `events follow` and `events forward`. Both acknowledge only what their sink has taken.

use std::io::stdout;
use std::ops::Range;
use std::os::fd::AsFd;
use std::time::Duration;

use ringhold_actor::json::TypeNames;
use rustix::fs::{FileType, fdatasync, fstat};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Named, Running};
use crate::cli::output::{self, Output, counted};
use crate::cli::tables::cursor::unread;
use crate::cli::tables::waiting::{on_thread, print, until_signal};
use crate::cli::{Globals, connect};
use crate::client::dynamic::{event_json, find_type, gap_json, type_names};
use crate::client::{Client, Code, Consumer, Error, EventBatch, Gap, Options, Untyped};
use crate::exit::{self, Failure};
use crate::progress::note;
use crate::webhook::{Posted, Request, Webhook};

/// With `--until-empty`, how long there must be no batch before the backlog is looked up.
const QUIET_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before the consumer is opened again during an outage.
const OPEN_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between checks of a pipe whose reader is slow.
const READER_INTERVAL_MAX: Duration = Duration::from_millis(50);

type Batch = EventBatch<Untyped>;

pub enum Sink {
    Stdout,
    Webhook(Box<Webhook>),
}

struct Runner<'a> {
    running: &'a Running,
    sink: &'a Sink,
    client: Option<Client>,
    names: TypeNames,
    /// How many events the sink has taken.
    delivered: u64,
    /// The most JSON of several events in one request. It shrinks when the webhook refuses a request as too large.
    request_bytes_max: usize,
}

pub fn run(globals: &Globals, running: &Running, sink: &Sink, output: Output) -> Result<u8, Failure> {
    connect::start_logs(globals);
    let mut options = connect::options(globals)?;
    running.named.adjust(&mut options, globals);
    // The command runs until it is interrupted, so it waits for a lost node indefinitely.
    options.reconnect_limit = None;
    let mut runner =
        Runner { running, sink, client: None, names: type_names(&[]), delivered: 0, request_bytes_max: usize::MAX };
    let runtime = connect::runtime()?;
    let ended = runtime.block_on(until_signal(async {
        tokio::select! {
            () = output::reader_gone(), if matches!(sink, Sink::Stdout) => Ok(()),
            ended = runner.consume(&options) => ended,
        }
    }));
    runtime.block_on(runner.disconnect());
    if ended?.is_none() && running.until_empty {
        return Err(Failure::new(exit::FAILED, "interrupted: the unacknowledged events stay stored"));
    }
    output::written().map_err(|failure| failure.and("the events that were not written stay stored"))?;
    if let Sink::Webhook(_) = sink {
        let count = runner.delivered;
        output.result(json!({"forwarded": count}), || format!("forwarded {}\n", counted(count, "event")));
    }
    Ok(exit::OK)
}

impl Runner<'_> {
    async fn consume(&mut self, options: &Options) -> Result<(), Failure> {
        let mut consumer = loop {
            match self.open(options).await {
                Err(error) if error.is_transient() => note(&format!("{error}; trying again")),
                opened => break opened?,
            }
            self.disconnect().await;
            sleep(OPEN_INTERVAL).await;
        };
        if self.running.accept_gaps {
            consumer.accept_gaps();
        }
        let named = self.running.named.describe();
        note(&match self.sink {
            Sink::Stdout => format!("running {named}; Ctrl-C stops it"),
            Sink::Webhook(to) => format!("running {named}, which posts to {to}; Ctrl-C stops it"),
        });
        loop {
            let limit = if self.running.until_empty { QUIET_INTERVAL } else { Duration::MAX };
            let goes_on = match timeout(limit, consumer.next()).await {
                Ok(batch) => self.deliver(&batch?).await?,
                Err(_) => !self.is_empty().await,
            };
            if !goes_on {
                return Ok(());
            }
        }
    }

    async fn open(&mut self, options: &Options) -> Result<Consumer<Untyped>, Error> {
        let Named { type_name, consumer, .. } = &self.running.named;
        let client = self.client.insert(Client::connect(options.clone()).await?);
        let types = client.admin().actor_types().await?;
        self.names = type_names(&types);
        client.consumer_of(&find_type(&types, type_name)?.schema, consumer).await
    }

    async fn disconnect(&mut self) {
        if let Some(client) = self.client.take() {
            let _ = timeout(connect::CLOSE_TIMEOUT, client.close()).await;
        }
    }

    /// Returns whether all shards report that the consumer has no backlog.
    async fn is_empty(&self) -> bool {
        let Some(client) = &self.client else { return false };
        let consumers = client.consumers().await.unwrap_or_default();
        consumers.iter().any(|of| self.running.named.is(of) && of.unacknowledged == 0 && !of.is_partial)
    }

    /// Returns false if stdout takes no more events.
    async fn deliver(&mut self, batch: &Batch) -> Result<bool, Failure> {
        if let Some(gap) = batch.gap() {
            note(&format!("gap: {gap}"));
        }
        if let Sink::Webhook(webhook) = self.sink {
            return self.forward(batch, webhook).await.map(|()| true);
        }
        let is_taken = print_all(self.lines(batch)).await?;
        if is_taken {
            ack(batch, 0..batch.events().len()).await?;
        }
        Ok(is_taken)
    }

    async fn forward(&mut self, batch: &Batch, webhook: &Webhook) -> Result<(), Failure> {
        let post = async |request| webhook.post(request, async || until_fenced(batch).await).await;
        // A gap has a separate request, so that it does not change the id of an event's request.
        if let Some(gap) = batch.gap() {
            post(self.request(&[], Some(gap), &batch.receipt())).await?;
            ack(batch, 0..0).await?;
        }
        let events: Vec<String> = batch.events().map(|event| event_json(&event, &self.names).to_string()).collect();
        let mut start = 0;
        while start < events.len() {
            let mut bytes = 0;
            let fitting = events[start..].iter().take(webhook.events_max).take_while(|event| {
                bytes += event.len();
                bytes <= self.request_bytes_max
            });
            let part = start..start + fitting.count().max(1);
            let ids = part.clone().map(|index| batch.event(index));
            let ids: Vec<(u64, i64)> = ids.map(|event| (event.id(), event.time().as_micros())).collect();
            if post(self.request(&events[part.clone()], None, &format!("{ids:?}"))).await? == Posted::TooLarge {
                self.request_bytes_max = events[part].iter().map(String::len).sum::<usize>() / 2;
                note(&format!("the server has refused {} events as too large; sending fewer at a time", ids.len()));
                continue;
            }
            self.delivered += part.len() as u64;
            start = part.end;
            ack(batch, part).await?;
        }
        Ok(())
    }

    /// Creates a request with these events in JSON. `content` identifies them, or the gap.
    fn request(&self, events: &[String], gap: Option<Gap>, content: &str) -> Request {
        let Named { type_name, consumer, .. } = &self.running.named;
        let head = format!(r#"{{"type":{},"consumer":{}"#, json!(type_name), json!(consumer));
        let body = format!(r#"{head},"events":[{}],"gap":{}}}"#, events.join(","), gap_json(gap));
        Request { body: body.into(), identity: head + content, is_divisible: events.len() > 1 }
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
