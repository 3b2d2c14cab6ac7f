//! Named consumers: readers of the events that actors emit, whose positions the cluster stores.
//!
//! [`ringhold_wire::wire::events`] describes the protocol. A task reads the pages of all nodes and hands them over through a short
//! queue. So memory is bounded, and a `next` that is cancelled loses nothing.

mod batch;
mod follower;
mod instance;

use std::marker::PhantomData;

use ringhold_actor::actor::Actor;
use ringhold_actor::schema::Schema;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::events::{Action, ConsumerInfo, PAGE_BYTES, Response, check_name};
use ringhold_wire::wire::receipt::Receipt;
use ringhold_wire::wire::{self, table};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{Client, Error, Untyped, invalid, refusal, retry};
use batch::Received;
pub use batch::{Event, EventBatch, Gap};
use follower::Follower;
use instance::Instance;

type Queue = mpsc::Receiver<Result<Received, Error>>;

/// Receives the committed events of the actors of the type `A`. From [`Client::consumer`].
///
/// The events of each actor arrive in order. The next instance of the consumer receives those that were not
/// [acknowledged](EventBatch::ack) again, with the same ids. Dropping the consumer ends only this instance: the cluster keeps storing
/// events for it until it is [deleted](Client::delete_consumer).
pub struct Consumer<A> {
    queue: Queue,
    failed: Option<Error>,
    accepts_gaps: bool,
    /// A batch with a gap that was not accepted.
    withheld: Option<Received>,
    actor: PhantomData<fn() -> A>,
    _tasks: JoinSet<()>,
}

/// The size of a page's events in their layout, if each takes only [`EVENT_BYTES_MIN`] in the page.
const UNPACKED_PAGE_BYTES: usize = 128 << 20;
const EVENT_BYTES_MIN: usize = 32;

impl Client {
    /// Opens the consumer of this name for an actor type of this client's tenant, and creates it if necessary. A name is 1 to 64
    /// bytes of text. A new consumer starts at the oldest event that is still stored.
    ///
    /// This fences the consumer's previous instance, whose calls then fail with [`Code::ConsumerFenced`]. The consumer has dedicated
    /// connections, and stays usable if this client is closed.
    ///
    /// # Errors
    /// The same as for [`Client::connect`] and [`EventBatch::ack`]: it waits for all shards. Also [`Code::TooManyConsumers`] and
    /// [`Code::NoCheckpoints`].
    ///
    /// [`Code::ConsumerFenced`]: super::Code::ConsumerFenced
    /// [`Code::TooManyConsumers`]: super::Code::TooManyConsumers
    /// [`Code::NoCheckpoints`]: super::Code::NoCheckpoints
    pub async fn consumer<A: Actor>(&self, name: &str) -> Result<Consumer<A>, Error> {
        Ok(Consumer::new(self.start_consumer(A::schema(), name, PAGE_BYTES).await?))
    }

    /// Like [`Client::consumer`], for a type that is known only by its schema.
    pub async fn consumer_of(&self, schema: &Schema, name: &str) -> Result<Consumer<Untyped>, Error> {
        // A table of a batch has the whole layout for each event, however small that is when it is packed.
        let page_bytes = UNPACKED_PAGE_BYTES / schema.reply.size().max(1) * EVENT_BYTES_MIN;
        self.consumer_with_pages(schema, name, PAGE_BYTES.min(page_bytes as _)).await
    }

    /// Like [`Client::consumer_of`], with smaller batches. The consumer's memory is a few of them, and one for each node.
    #[doc(hidden)]
    pub async fn consumer_with_pages(
        &self,
        schema: &Schema,
        name: &str,
        bytes: u32,
    ) -> Result<Consumer<Untyped>, Error> {
        Ok(Consumer::new(self.start_consumer(schema.clone(), name, bytes).await?))
    }

    fn start_consumer<'a>(
        &'a self,
        schema: Schema,
        name: &'a str,
        page_bytes: u32,
    ) -> BoxFuture<'a, Result<(Queue, JoinSet<()>), Error>> {
        Box::pin(async move {
            check_name(name).map_err(invalid)?;
            let instance = Instance::open(self, schema.type_id(), name).await?;
            let mut tasks = JoinSet::new();
            tasks.spawn(instance.clone().watch_owners());
            let (to, queue) = mpsc::channel(1);
            tasks.spawn(Follower::new(instance, schema, name.into(), page_bytes).run(to));
            Ok((queue, tasks))
        })
    }

    /// Acknowledges the batch with this [receipt](EventBatch::receipt), which another client may have received.
    #[doc(hidden)]
    pub fn acknowledge<'a>(&'a self, receipt: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Receipt { home, claim, positions } = receipt.parse().map_err(invalid)?;
            Instance::new(self.clone(), claim, home).ack(&positions).await
        })
    }

    /// Lists the consumers of this client's tenant with their lag, by actor type and name.
    pub fn consumers(&self) -> BoxFuture<'_, Result<Vec<ConsumerInfo>, Error>> {
        Box::pin(async move {
            match self.ask_about_consumers(Action::List).await? {
                Response::Listed(consumers) => Ok(consumers),
                _ => Err(unexpected(self)),
            }
        })
    }

    /// Deletes a consumer of the actor type with this name, and fences its instance. The events that only this consumer has not
    /// acknowledged are dropped.
    ///
    /// # Errors
    /// [`Code::NotFound`](super::Code::NotFound), or the reason why the cluster cannot agree on the change.
    pub fn delete_consumer<'a>(&'a self, type_name: &'a str, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            check_name(name).map_err(invalid)?;
            let delete = Action::Delete { type_name: type_name.into(), name: name.into() };
            self.request(delete.into(), self.shared().options.ask_deadline).await.map(drop)
        })
    }

    /// Sends an idempotent request to any node, and repeats it while the cluster cannot answer.
    async fn ask_about_consumers(&self, action: Action) -> Result<Response, Error> {
        let request = |left| self.request(action.clone().into(), left);
        let response = retry(self.shared().options.ask_deadline, Error::is_transient, request).await?;
        events_response(self, response)
    }
}

impl<A> Consumer<A> {
    fn new((queue, tasks): (Queue, JoinSet<()>)) -> Consumer<A> {
        Consumer { queue, failed: None, accepts_gaps: false, withheld: None, actor: PhantomData, _tasks: tasks }
    }

    /// Makes [`Consumer::next`] return batches that have a [gap](EventBatch::gap), instead of failing.
    pub fn accept_gaps(&mut self) {
        self.accepts_gaps = true;
    }

    /// Waits for the next events. The consumer continues automatically after a node or a connection fails. Cancelling
    /// the call loses nothing.
    ///
    /// # Errors
    /// [`Code::ConsumerFenced`](super::Code::ConsumerFenced), or the reason why the client cannot reconnect. Every later call fails
    /// too. If events are missing, it fails with [`Code::EventGap`](super::Code::EventGap) until [gaps are accepted](Self::accept_gaps).
    pub async fn next(&mut self) -> Result<EventBatch<A>, Error> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let received = match self.withheld.take() {
            Some(received) => Ok(received),
            None => self.queue.recv().await.unwrap_or(Err(Error::Closed)),
        };
        let received = received.inspect_err(|error| self.failed = Some(error.clone()))?;
        if let Some(gap) = received.gap.filter(|_| !self.accepts_gaps) {
            self.withheld = Some(received);
            let remedy = "To continue without them, use `accept_gaps`, or `--accept-gaps` on the command line";
            return Err(refusal(wire::Code::EventGap, format!("cannot continue the consumer: {gap}. {remedy}")));
        }
        Ok(EventBatch::new(received))
    }
}

fn events_response(client: &Client, response: wire::Response) -> Result<Response, Error> {
    match response {
        wire::Response::Table(table::Response::Events(response)) => Ok(response),
        other => Err(client.unexpected(&other)),
    }
}

fn unexpected(client: &Client) -> Error {
    Error::Protocol { address: client.address(), detail: "unexpected answer about a consumer".into() }
}
