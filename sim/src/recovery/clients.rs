//! The clients of journals and sketches, and functions that inspect these actors on one or several nodes.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold::client::{Client, Error, Options as ClientOptions};
use ringhold::{ActorId, Registry};
use ringhold_actor::actor::Actor;
use ringhold_actor::message::Reason;
use ringhold_actor::plain::Plain;
use ringhold_node::messaging::Router;
use ringhold_storage::dead_letters::{self, DeadLetter};
use ringhold_wire::wire::{Request, Response};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::actors::{journal, sketch};
use super::plan::{self, Answered, OWN, Operation, SHARED, operation};
use super::story::Moments;
use crate::observed::Observed;
use crate::random::Random;
use crate::single_node::check::ClientOutcome;
use crate::single_node::{ask_node, said};
use crate::trace::Trace;

/// The maximum number of attempts to inspect an actor whose shard is moving.
const LOOKS_MAX: u32 = 20;
/// The per-mille probability that an operation is followed by a `Look`, for a client that reads journals.
const LOOKS_PER_MILLE: u64 = 300;
/// The timeout of an ask.
const PATIENCE: Duration = Duration::from_secs(300);

/// A client's operations and their outcomes.
pub type Log = Arc<Mutex<Vec<(Operation, ClientOutcome)>>>;

/// Returns the published durable letters of a node that match.
pub fn durable_letters(router: &Router, filter: &dead_letters::Filter) -> Vec<DeadLetter> {
    let mut found = Vec::new();
    for device in router.devices() {
        let mut dispatcher = device.dispatcher.lock();
        let letters = dispatcher.letters();
        found.extend(letters.find(filter).into_iter().filter_map(|number| letters.get(number)));
    }
    found
}

/// Returns the word that a message makes its actor log, if any.
pub fn word_of(payload: &[u8]) -> Option<u32> {
    // Both types have the same messages.
    match journal::Message::from_bytes(payload).expect("only messages of these types are sent") {
        journal::Message::Put { what }
        | journal::Message::Forward { what, .. }
        | journal::Message::Later { what, .. }
        | journal::Message::Hand { what, .. }
        | journal::Message::Have { what, .. }
        | journal::Message::For { what, .. }
        | journal::Message::Wait { what, .. }
        | journal::Message::Close { what } => Some(what),
        journal::Message::Look => None,
    }
}

/// Returns the state of every possible actor, or `Err` for one that cannot be inspected.
pub async fn look(client: &Client, clients: u64) -> Vec<Result<(ActorId, Option<Vec<u8>>), String>> {
    let keys = (0..SHARED).chain((0..clients).map(|source| OWN + source));
    let mut states = Vec::new();
    for id in keys.flat_map(|key| [journal::id(key), sketch::id(key)]) {
        let request = Request::Inspect { type_id: id.type_id, key: id.key.into() };
        let mut tries = 0;
        let answer = loop {
            tries += 1;
            match ask_node(client, request.clone()).await {
                // The actor's shard has just moved, or is frozen for a move that has not been aborted yet.
                Err(Error::Failed(failed))
                    if matches!(failed.reason(), Some(Reason::NoDevice | Reason::DeadlineExceeded))
                        && tries < LOOKS_MAX =>
                {
                    sleep(Duration::from_millis(50)).await;
                }
                answer => break answer,
            }
        };
        states.push(match answer {
            Ok(Response::Inspected(mut found)) => {
                // The checks ignore the field that the next release appends to the state.
                found.state.truncate(journal::State::SIZE);
                Ok((id, Some(found.state)))
            }
            Err(Error::Failed(failed)) if failed.reason() == Some(Reason::NoActor) => Ok((id, None)),
            other => Err(format!("{id:?} could not be looked at: {other:?}")),
        });
    }
    states
}

pub fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register_fast::<Observed<journal::Actor>>().expect("it is the first");
    registry.register_fast::<Observed<sketch::Actor>>().expect("it has a name of its own");
    registry
}

/// Connects, and retries until it succeeds, because a node that is down always restarts.
pub async fn connect(options: ClientOptions) -> Client {
    loop {
        match Client::connect(options.clone()).await {
            Ok(client) => return client,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Returns whether this is an ask that a `fast` type delegates. A failure can lose it on its way to another device.
pub fn may_go_unanswered(operation: &Operation) -> bool {
    operation.answered == Answered::WhatFollows && operation.to.type_id == sketch::Actor::TYPE
}

/// Drives a client from its first operation to its last.
pub struct Driver {
    pub source: u32,
    pub plan: plan::Client,
    pub random: Random,
    pub log: Log,
    /// Shared by all clients.
    pub moments: Arc<Mutex<Moments>>,
    /// If set, the client also reads journals between its operations.
    pub looks: Option<Random>,
    /// The client's asks may be answered by an actor other than the one that it asked.
    pub hands: bool,
    /// The client draws operations until one satisfies this.
    pub sends: fn(&Operation) -> bool,
    pub trace: Trace,
}

type Asking = Pin<Box<dyn Future<Output = ClientOutcome> + Send>>;

impl Driver {
    /// Performs all operations and waits for their replies.
    pub async fn run(mut self, options: ClientOptions) -> Client {
        let client = connect(options).await;
        let mut asks = JoinSet::new();
        for seq in 1..=self.plan.operations {
            let (operation, payload) = loop {
                let drawn = operation(&mut self.random, self.source, seq, self.plan.asks_per_mille, self.hands);
                if (self.sends)(&drawn.0) {
                    break drawn;
                }
            };
            self.perform(&client, operation, payload, &mut asks).await;
            if let Some(random) = &mut self.looks
                && random.per_mille(LOOKS_PER_MILLE)
            {
                let at = journal::id(random.below(SHARED));
                self.look(&client, at, &mut asks);
            }
            while asks.len() >= self.plan.asks_max {
                asks.join_next().await;
            }
            if self.random.per_mille(self.plan.pause_per_mille) {
                let pause_ms = self.random.between(1, self.plan.pause_max.as_millis() as u64);
                sleep(Duration::from_millis(pause_ms)).await;
            }
        }
        while asks.join_next().await.is_some() {}
        if let Err(error) = client.flush().await {
            self.trace.event(format_args!("client {} flushes: {error}", self.source));
        }
        client
    }

    /// Sends one message, in call order, and spawns a task to wait for its reply.
    async fn perform(&mut self, client: &Client, operation: Operation, payload: Vec<u8>, asks: &mut JoinSet<()>) {
        let (what, to) = (operation.what, operation.to);
        self.trace.event(format_args!("client {} sends {operation:?}", self.source));
        let place = self.log.lock().len();
        self.moments.lock().begins(what);
        if !operation.asks {
            let said = match client.tell_raw(to, &payload).await {
                Ok(()) => ClientOutcome::Told,
                Err(_) => ClientOutcome::NotSent,
            };
            return self.log.lock().push((operation, said));
        }
        let client = client.clone();
        let patience = if may_go_unanswered(&operation) { PATIENCE / 10 } else { PATIENCE };
        let mut asking: Asking = Box::pin(async move { said(client.ask_raw(to, &payload, patience).await) });
        // An ask is sent when it is first polled. Polling it here fixes the order.
        let first = poll_fn(|cx| Poll::Ready(asking.as_mut().poll(cx))).await;
        self.log.lock().push((operation, ClientOutcome::Left));
        let (log, moments, trace) = (self.log.clone(), self.moments.clone(), self.trace.clone());
        asks.spawn(async move {
            let said = match first {
                Poll::Ready(said) => said,
                Poll::Pending => asking.await,
            };
            trace.event(format_args!("{what:x} heard {said:?}"));
            if matches!(said, ClientOutcome::Reply(_)) {
                moments.lock().ends(what);
            }
            log.lock()[place].1 = said;
        });
    }

    /// Reads a journal concurrently with other asks. A failure is ignored: the operations already check whether asks
    /// may fail.
    fn look(&self, client: &Client, at: ActorId, asks: &mut JoinSet<()>) {
        let (client, moments, trace) = (client.clone(), self.moments.clone(), self.trace.clone());
        let source = self.source;
        asks.spawn(async move {
            let began = moments.lock().now();
            let said = said(client.ask_raw(at, &journal::Message::Look.to_bytes(), PATIENCE).await);
            trace.event(format_args!("client {source} looked at {at:?}: {said:?}"));
            if let ClientOutcome::Reply(bytes) = said
                && let Some(journal::Reply::Has { count, trail }) = journal::Reply::from_bytes(&bytes)
            {
                moments.lock().saw(at, began, (count as usize, trail));
            }
        });
    }
}
