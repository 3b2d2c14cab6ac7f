//! The client: tells and asks actors on a node, from any async program.
//!
//! ```no_run
//! # use ringhold_client::client::{Client, Options};
//! # async fn f() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(Options::from_data_dir("localhost:7420", "ringhold-data")?).await?;
//! println!("{} knows {:?}", client.welcome().node.name, client.welcome().types);
//! client.flush().await?;
//! client.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! For many actors at once there are [`Client::tell_all`], [`Client::ask_all`], [`Client::step`] and [`Client::wait_until`].
//! [`Client::tell_every`] and [`Client::step_every`] reach all actors of a type without their keys.
//! [`Client::idempotent`] makes a message safe to repeat, and [`Client::producer`] a whole load.
//! [`Client::consumer`] receives the events that actors emit.
//! [`Client::snapshot`] and [`Client::changes`] read the states of all actors of a type. [`Client::admin`] manages the cluster.
//!
//! A [`Client`] keeps one connection to each node whose actors it sends to, and its clones share them. It first
//! connects to one of the given addresses. That node returns the table of shard owners, and the client connects to
//! other nodes on demand. Messages are buffered per node and batched automatically: a single ask leaves at once, and
//! under load all messages gathered meanwhile leave together. Messages from one client to one actor arrive in order,
//! even if the actor's shard moves: the old owner reports the move, and the client resends the unhandled messages to
//! the new owner.
//!
//! When a connection is lost, or a node restarts, the client reconnects automatically. It retains each message until
//! its effects are durable, and resends the retained messages, which the node deduplicates. Asks keep waiting until
//! their deadline. The outcome of a message becomes unknown only if the client stops reconnecting, reaches another
//! cluster, or was away for longer than the node remembers it. Then asks fail with [`AskError::ConnectionLost`], and
//! [`Client::flush`] reports the number of affected tells.

pub mod admin;
mod asked;
mod asks;
mod batch;
mod connect;
mod consumer;
#[doc(hidden)]
pub mod delivery;
mod durable;
#[doc(hidden)]
pub mod dynamic;
mod edit;
mod encoding;
mod error;
mod every;
mod idempotent;
mod link;
mod many;
mod outbox;
mod producer;
mod retained;
mod retry;
mod routes;
mod settle;
mod shared;
mod streams;
mod stuck;
mod table;
#[doc(hidden)]
pub mod text;
mod traces;
mod visited;

use std::marker::PhantomData;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::id::{AsKey, FullKey, Recipient};
use ringhold_wire::backoff::Backoff;
use ringhold_wire::network::{BoxFuture, Network, RealNetwork, joined};
use ringhold_wire::tls::{self, Files, Identity, Role};
use ringhold_wire::wire::{Request, Response, TypeLayout, Welcome};
use tokio::time::{Instant, timeout, timeout_at};

use asked::Asked;
pub use batch::{BatchError, Messages};
pub use consumer::{Consumer, Event, EventBatch, Gap};
pub use edit::{EditError, Edited, Existing, Import, ImportOptions};
use encoding::{Outgoing, encode};
#[doc(hidden)]
pub use error::each;
pub use error::{AskError, Error};
pub use every::StepError;
pub use idempotent::Idempotent;
pub use many::{ManyError, WINDOW};
pub use producer::{Producer, ProducerProgress};
use retry::retry;
pub use ringhold_actor::message::Reason;
pub use ringhold_table::{
    ArrowArray, ArrowSchema, Column, Columns, DataType, Primitive, Row, Rows, Scales, Selection, TooManyDigits,
};
pub use ringhold_wire::producer::ProducerInfo;
pub use ringhold_wire::wire::events::ConsumerInfo;
pub use ringhold_wire::wire::{Code, Detail, Failed, Retry, Settled};
use shared::{Pushed, Shared};
pub use streams::{Asks, Tells};
pub use table::{
    ActorRow, Batches, Change, Changes, Cursor, Feed, Lacking, Query, SNAPSHOT_WITHIN, Shards, Snapshot, Start, Table,
    TableError, TypedRows, Untyped,
};
pub use traces::in_trace;

/// The reply type of a message's actor.
pub type Reply<M> = <<M as MessageOf>::Actor as Actor>::Reply;

/// The most bytes that may wait to be written to one node; a tell beyond that waits. The limit is small enough that the
/// data is still in the processor's cache when it is encrypted.
pub const OUTBOX_BYTES_MAX: usize = 256 << 10;
/// The default of [`Options::retained_bytes`].
pub const RETAINED_BYTES: usize = 128 << 20;
/// How long [`Client::ask`] waits for a reply.
pub const ASK_DEADLINE: Duration = Duration::from_secs(10);
/// How long a node may accept nothing before waiting callers get an error: longer than most nodes take to restart.
pub const STUCK_AFTER: Duration = Duration::from_secs(120);
/// How long one attempt to connect may take.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// The first pause between attempts to reconnect.
pub const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest pause between attempts to reconnect.
pub const BACKOFF_MAX: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff { first: BACKOFF_MIN, longest: BACKOFF_MAX };
/// How long closing waits for answers, and for the tells of a client that was dropped.
pub const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

/// How to connect.
#[derive(Clone, Debug)]
pub struct Options {
    /// Nodes of one cluster, as `HOST:PORT`; an entry may have several, with commas between them. Each is tried a moment
    /// after the previous one, and the first that answers names the others.
    pub addresses: Vec<String>,
    /// This client's certificate, and the authority that it trusts.
    pub identity: Identity,
    /// The sockets, clock and randomness to use. The simulator replaces them.
    pub network: Arc<dyn Network>,
    /// The actor types this program was built with; a node built with another layout refuses the client.
    pub types: Vec<TypeLayout>,
    /// See `Options::act_for`.
    #[doc(hidden)]
    pub tenant: Option<String>,
    /// The cluster that the node must belong to; `None` accepts any.
    pub cluster: Option<String>,
    /// The name under which nodes list this client.
    pub name: String,
    /// The default timeout of asks and of [admin](Client::admin) requests.
    pub ask_deadline: Duration,
    /// How long one attempt to connect may take over all addresses.
    pub connect_deadline: Duration,
    /// How long [`Client::flush`], [`Client::close`] or a tell without room waits while the node accepts or commits nothing, for
    /// example because it is unreachable. A flush or a tell then fails with [`Error::Stuck`], but the client keeps its messages and
    /// continues trying.
    pub stuck_after: Duration,
    /// How long to try to reconnect to a node whose actors this client has sent to; `None` for ever. After that,
    /// everything fails.
    pub reconnect_limit: Option<Duration>,
    /// This client administers the node, which accepts it even when full or shedding load.
    pub admin: bool,
    /// The most bytes of messages to one node that are retained until their effects are durable; at the limit, senders
    /// wait. From half of it on, the node is asked to hurry.
    pub retained_bytes: usize,
}

impl Options {
    /// Connects over the machine's network, with no actor types yet. `address` is one node, or several: `a:7420,b:7420`.
    pub fn new(address: impl Into<String>, identity: Identity) -> Options {
        Options {
            addresses: vec![address.into()],
            identity,
            network: Arc::new(RealNetwork),
            types: Vec::new(),
            tenant: None,
            cluster: None,
            name: format!("ringhold {}", env!("CARGO_PKG_VERSION")),
            ask_deadline: ASK_DEADLINE,
            connect_deadline: CONNECT_DEADLINE,
            stuck_after: STUCK_AFTER,
            reconnect_limit: None,
            admin: false,
            retained_bytes: RETAINED_BYTES,
        }
    }

    /// Like [`Options::new`], with the client certificate from the data directory of a node on this machine.
    pub fn from_data_dir(address: impl Into<String>, data_dir: impl AsRef<Path>) -> Result<Options, tls::Error> {
        let files = Files::client(&data_dir.as_ref().join("tls"));
        Ok(Options::new(address, Identity::load(files, Role::Client, &RealNetwork)?))
    }

    /// Like [`Options::from_data_dir`], with the operator's certificate, which also allows changing the cluster.
    pub fn for_operator(address: impl Into<String>, data_dir: impl AsRef<Path>) -> Result<Options, tls::Error> {
        let files = Files::operator(&data_dir.as_ref().join("tls"));
        Ok(Options::new(address, Identity::load(files, Role::Operator, &RealNetwork)?))
    }

    /// Registers an actor type that this program was built with, so that its messages can be sent.
    #[must_use]
    pub fn with<A: Actor>(mut self) -> Options {
        self.types.push(TypeLayout::of(&A::schema()));
        self
    }

    /// Connects as a client of this tenant. Another tenant than the certificate's requires the role `operate`.
    #[doc(hidden)]
    pub fn act_for(&mut self, tenant: &str) {
        if self.identity.principal().is_none_or(|principal| principal.grant.tenant != tenant) {
            self.tenant = Some(tenant.into());
        }
    }
}

/// Connections to the nodes of a cluster. Clones share them. When the last clone is dropped, the connections close in
/// the background after all tells are written. Call [`Client::close`] instead to know that they are durable.
#[derive(Clone)]
pub struct Client(Arc<Handle>);

struct Handle(Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.begin_close();
    }
}

/// A tell on its way into the outbox, from [`Client::tell`]. It is small, because there are millions.
#[must_use = "where the outbox is full, only awaiting the tell sends it"]
pub struct Tell<'a, M> {
    /// `None` if it was sent at once.
    later: Option<BoxFuture<'a, Result<(), Error>>>,
    messages: PhantomData<fn(M)>,
}

impl<M> Future for Tell<'_, M> {
    type Output = Result<(), Error>;

    #[inline(always)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        match &mut self.get_mut().later {
            None => Poll::Ready(Ok(())),
            Some(later) => later.as_mut().poll(cx),
        }
    }
}

/// Statistics of a client since it connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Tells and asks given to the client.
    pub messages: u64,
    /// Replies and errors received for asks.
    pub answers: u64,
    /// Answers that arrived after their ask was abandoned.
    pub late_answers: u64,
    /// Connections that were restored after a loss.
    pub reconnects: u64,
    /// Tells that may have been lost.
    pub unconfirmed: u64,
}

impl Client {
    /// Connects to the first address that answers.
    ///
    /// # Errors
    /// Why no address worked: a node's answer, if any node answered.
    pub fn connect(mut options: Options) -> BoxFuture<'static, Result<Client, Error>> {
        let each = options.addresses.iter().flat_map(|list| list.split(',')).map(str::trim);
        options.addresses = each.filter(|address| !address.is_empty()).map(String::from).collect();
        Box::pin(async move {
            let (shared, session) = link::connect_first(options).await?;
            let first = shared.outbox.lock().links[0].link.clone();
            tokio::spawn(link::drive(shared.clone(), first, Some(session)));
            Ok(Client(Arc::new(Handle(shared))))
        })
    }

    /// Returns the latest welcome of the first connected node, or of the first node if none is connected.
    pub fn welcome(&self) -> Welcome {
        self.first_link().welcome().expect("the first link was connected once")
    }

    /// Returns the address of that node.
    pub fn address(&self) -> String {
        self.first_link().address()
    }

    /// Returns the options for another client that connects like this one, but first to the nodes that this one is connected to.
    fn options_for_sibling(&self) -> Options {
        let mut options = self.shared().options.clone();
        let connected: Vec<String> = self.shared().outbox.lock().connected().map(|link| link.address()).collect();
        options.addresses.retain(|address| !connected.contains(address));
        options.addresses.splice(..0, connected);
        options
    }

    fn first_link(&self) -> Arc<link::Link> {
        let outbox = self.shared().outbox.lock();
        let connected = outbox.connected().next();
        connected.unwrap_or(&outbox.links[0].link).clone()
    }

    /// Returns the counters of this client and its clones.
    pub fn stats(&self) -> Stats {
        let shared = self.shared();
        let messages = {
            let outbox = shared.outbox.lock();
            outbox.pushed - outbox.traces
        };
        let (answers, late_answers) = {
            let asks = shared.asks.lock();
            (asks.answered, asks.late)
        };
        Stats {
            messages,
            answers,
            late_answers,
            reconnects: shared.reconnects.load(Relaxed),
            unconfirmed: shared.unconfirmed_lost.load(Relaxed),
        }
    }

    /// Delays messages for up to `delay`, or until `messages` of them have gathered. Larger batches cost the client and
    /// the node less, but add latency. By default, or with a delay of zero, a batch contains the messages that were
    /// sent while the previous batch was written.
    pub fn gather(&self, messages: u32, delay: Duration) {
        let shared = self.shared();
        shared.gather_us.store(delay.as_micros() as u64, Relaxed);
        let mut outbox = shared.outbox.lock();
        outbox.gathered = if delay.is_zero() { u64::MAX } else { messages.into() };
        // Messages may be waiting under the previous setting.
        let waiting = outbox.links.iter().filter(|out| !out.unsent.frames.is_empty());
        let links: Vec<_> = waiting.map(|out| out.link.clone()).collect();
        drop(outbox);
        links.iter().for_each(|link| link.writer.notify_one());
    }

    /// Sends a message without waiting for a reply.
    ///
    /// The call itself sends it if the outbox has room. If not, the node or the network is slower than this program,
    /// and awaiting the future waits for room. Dropping the future before that sends nothing; nor is anything sent if
    /// it fails, as it does when the node accepts nothing for [`Options::stuck_after`].
    ///
    /// `Ok` means that the message will be written as soon as possible; [`Client::flush`] waits until it is safe.
    #[inline]
    pub fn tell<M: MessageOf, K: AsKey>(&self, key: K, message: M) -> Tell<'_, M> {
        let key = match full_key::<M, K>(key) {
            Ok(key) => key,
            Err(error) => return Tell { later: Some(Box::pin(std::future::ready(Err(error)))), messages: PhantomData },
        };
        let to = key.recipient(M::Actor::TYPE);
        let pushed = match self.is_registered::<M>() {
            true => {
                let message = Outgoing::new(&key, &message);
                self.shared().push_tell(to, message.bytes(), |payload| message.write(payload))
            }
            false => Pushed::Not,
        };
        match pushed {
            Pushed::Done => Tell { later: None, messages: PhantomData },
            Pushed::Not => self.tell_later(key, message),
        }
    }

    #[cold]
    fn tell_later<M: MessageOf>(&self, key: FullKey, message: M) -> Tell<'_, M> {
        let payload = encode(Some(&key), &message);
        let later = async move { self.tell_raw(self.typed::<M>(&key)?, &payload).await };
        Tell { later: Some(Box::pin(later)), messages: PhantomData }
    }

    /// Like [`Client::tell`], for an actor type known only by its schema. `payload` is a message in that type's layout.
    /// A `Text` or `Uuid` key must have been [written](FullKey::write) to it.
    pub fn tell_raw<'a>(&'a self, to: impl Into<Recipient>, payload: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        let to: Recipient = to.into();
        Box::pin(async move {
            let shared = self.shared();
            let told = shared.when_room(|| shared.try_tell(to, payload.len(), |room| room.copy_from_slice(payload)));
            shared.unless_stuck(|outbox| vec![outbox.routes.of(to.key)], told).await
        })
    }

    /// Sends a message if there is room now. Returns `Ok(false)` if there is none.
    pub fn try_tell<M: MessageOf>(&self, key: impl AsKey, message: M) -> Result<bool, Error> {
        let key = full_key::<M, _>(key)?;
        let to = self.typed::<M>(&key)?;
        let message = Outgoing::new(&key, &message);
        let told = self.shared().try_tell(to, message.bytes(), |payload| message.write(payload))?;
        Ok(told.is_some())
    }

    /// Sends a message and waits for the reply, for at most [`Options::ask_deadline`].
    ///
    /// The ask is sent when the future is first polled. Dropping the future abandons the ask: the message is still
    /// handled, and a late answer is counted and dropped.
    pub fn ask<M: MessageOf, K: AsKey>(
        &self,
        key: K,
        message: M,
    ) -> impl Future<Output = Result<Reply<M>, AskError>> + use<M, K> {
        let deadline = self.shared().options.ask_deadline;
        self.ask_with(key, message, deadline)
    }

    /// Like [`Client::ask`], with another deadline, counted from the first poll.
    pub fn ask_with<M: MessageOf, K: AsKey>(
        &self,
        key: K,
        message: M,
        deadline: Duration,
    ) -> impl Future<Output = Result<Reply<M>, AskError>> + use<M, K> {
        let client = self.clone();
        let key = full_key::<M, K>(key);
        async move {
            let key = key?;
            client.send_ask(&key, message, deadline).await?.typed_reply::<M>(&key).await
        }
    }

    /// Sends an ask if there is room now.
    fn try_send_ask<M: MessageOf>(
        &self,
        key: &FullKey,
        message: M,
        limit: Duration,
    ) -> Result<Option<Asked>, AskError> {
        let to = self.typed::<M>(key)?;
        let message = Outgoing::new(key, &message);
        let ticket = self.shared().try_ask(to, message.bytes(), |payload| message.write(payload))?;
        let deadline = Instant::now() + limit;
        Ok(ticket.map(|ticket| Asked { client: self.clone(), ticket: Some(ticket), deadline, limit }))
    }

    async fn send_ask<M: MessageOf>(&self, key: &FullKey, message: M, deadline: Duration) -> Result<Asked, AskError> {
        let to = self.typed::<M>(key)?;
        let message = Outgoing::new(key, &message);
        let write = |payload: &mut [u8]| message.write(payload);
        self.push_ask(to, message.bytes(), deadline, write, &typed_name::<M>(key)).await
    }

    /// Like [`Client::ask_with`], for an actor type known only by its schema. The message and the reply are in that
    /// type's layout. If a layout exceeds 3,036 bytes, its values may be
    /// [packed](ringhold_actor::schema::packed::payload): `pack` the message to send less, and `unpack` the reply.
    pub fn ask_raw<'a>(
        &'a self,
        to: impl Into<Recipient>,
        payload: &'a [u8],
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, AskError>> {
        let to: Recipient = to.into();
        Box::pin(async move {
            let name = || format!("{to:?}");
            let mut asked =
                self.push_ask(to, payload.len(), deadline, |room| room.copy_from_slice(payload), &name).await?;
            asked.reply(&name, |payload| Ok(payload.to_vec())).await
        })
    }

    /// Sends many tells of one type.
    pub fn tells<M: MessageOf>(&self) -> Tells<M> {
        Tells::new(self.clone())
    }

    /// Sends many asks of one type, with up to `window` in flight. Their replies come in the order of `messages`.
    pub fn asks<M, K, I>(&self, messages: I, window: usize) -> Asks<M, I::IntoIter>
    where
        M: MessageOf,
        K: AsKey,
        I: IntoIterator<Item = (K, M)>,
    {
        Asks::new(self.clone(), messages.into_iter(), window)
    }

    /// Sends a request to the first connected node itself. A [`Response::Failed`] is returned as [`Error::Failed`].
    /// With a `limit` of [`Duration::MAX`] it waits for as long as the connection lasts.
    pub fn request(&self, request: Request, limit: Duration) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move { self.within(&request, limit, link::request(self.shared(), &request)).await })
    }

    async fn within(
        &self,
        request: &Request,
        limit: Duration,
        answer: impl Future<Output = Result<Response, Error>>,
    ) -> Result<Response, Error> {
        match timeout(limit, answer).await {
            Ok(Ok(Response::Failed(failed))) => Err(Error::Failed(failed)),
            Ok(answered) => answered,
            Err(_) => Err(Error::Timeout { doing: link::request_name(request), waited: limit }),
        }
    }

    fn unexpected(&self, response: &Response) -> Error {
        let kind = format!("{response:?}");
        let kind: String = kind.chars().take_while(|c| c.is_alphanumeric()).collect();
        Error::Protocol { address: self.address(), detail: format!("unexpected response `{kind}`") }
    }

    /// Waits until all tells and all answered asks are durable, in both grades. Then waits up to 10 s for the remaining answers, and
    /// closes. Dropping the future closes without that certainty.
    ///
    /// # Errors
    /// If some messages may be lost: see [`Client::make_durable`].
    pub fn close(self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let _closes_when_dropped = Handle(self.shared().clone());
            let durable = self.prepare_close().await;
            durable.and(self.disconnect().await)
        })
    }

    /// Like [`Client::close`], but does not wait for durability.
    #[doc(hidden)]
    pub async fn disconnect(self) -> Result<(), Error> {
        let shared = self.shared();
        shared.begin_close();
        link::when(shared, || shared.known.lock().ended).await;
        shared.report_loss("the close")
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.0.0
    }

    #[inline(always)]
    fn is_registered<M: MessageOf>(&self) -> bool {
        self.shared().type_ids.contains(&M::Actor::TYPE)
    }

    /// Returns the id of an actor whose type this client has registered.
    fn typed<M: MessageOf>(&self, key: &FullKey) -> Result<Recipient, Error> {
        if !self.is_registered::<M>() {
            return Err(Error::NotRegistered { name: M::Actor::NAME });
        }
        Ok(key.recipient(M::Actor::TYPE))
    }

    async fn push_ask(
        &self,
        to: Recipient,
        size: usize,
        limit: Duration,
        write: impl Fn(&mut [u8]),
        name: &impl Fn() -> String,
    ) -> Result<Asked, AskError> {
        let deadline = Instant::now() + limit;
        let shared = self.shared();
        let ticket = match shared.try_ask(to, size, &write)? {
            Some(ticket) => ticket,
            None => timeout_at(deadline, shared.when_room(|| shared.try_ask(to, size, &write)))
                .await
                .map_err(|_| self.late(name(), limit))??,
        };
        Ok(Asked { client: self.clone(), ticket: Some(ticket), deadline, limit })
    }
}

/// Runs blocking work outside the runtime's worker threads.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    joined(tokio::task::spawn_blocking(work)).await
}

/// Creates an error that the client has detected itself.
fn refusal(code: Code, text: impl ToString) -> Error {
    Error::Failed(Failed::new(code, text.to_string()))
}

fn invalid(text: impl ToString) -> Error {
    refusal(Code::InvalidArgument, text)
}

#[inline(always)]
fn full_key<M: MessageOf, K: AsKey>(key: K) -> Result<FullKey, Error> {
    FullKey::of::<M::Actor, K>(key).map_err(|why| invalid(format!("invalid key for `{}`: {why}", M::Actor::NAME)))
}

fn typed_name<M: MessageOf>(key: &FullKey) -> impl Fn() -> String {
    move || format!("`{}` {key}", M::Actor::NAME)
}
