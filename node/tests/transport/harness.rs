//! A server whose ingress echoes messages, and clients for that server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream};
use ringhold::client::{Client, Options};
use ringhold_actor::actor::{Actor, Context, Handled, MessageOf};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{self, Header, Kind};
use ringhold_actor::outbox::shard_of;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Schema, Type};
use ringhold_cluster::peers::Peers;
use ringhold_node::membership::Requests;
use ringhold_node::messaging::clients::Gone;
use ringhold_node::messaging::ingress::{self, About, ClientLedger, Home, Ingress};
use ringhold_node::messaging::session::{Session, Sessions};
use ringhold_node::server;
use ringhold_node::server::Server;
use ringhold_wire::counters::Counters;
use ringhold_wire::frame::{ClientMessage, FLAG_PACKED, FrameBuffer, FrameHeader, client_id, session_and_number};
use ringhold_wire::network::{BoxFuture, Network, RealNetwork};
use ringhold_wire::tls::{Authority, Identity, NODE_NAME, Role};
use ringhold_wire::transport;
use ringhold_wire::wire::{
    self, Greeting, Hello, NodeName, Preamble, Request, Response, Settled, StreamKind, TypeLayout, Welcome,
};
use tokio::sync::Notify;

/// An actor type defined without the macro. A message is a number padded to 24 bytes.
pub struct Echo;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Number(pub u64);

// SAFETY: the first 8 of the 24 bytes are the number, and the rest are written as zeros.
unsafe impl Plain for Number {
    const SIZE: usize = 24;
    const ALIGN: usize = 8;

    fn describe() -> Type {
        Type::Array(Box::new(Type::U64), 3)
    }

    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller guarantees that the pointer is valid for `SIZE` bytes.
        unsafe { [self.0, 0, 0].write(to) }
    }

    unsafe fn read(from: *const u8) -> Option<Number> {
        // SAFETY: the caller guarantees that the pointer is valid for `SIZE` bytes.
        unsafe { Some(Number(u64::read(from)?)) }
    }
}

impl MessageOf for Number {
    type Actor = Echo;
}

impl Actor for Echo {
    type State = u64;
    type Message = Number;
    type Reply = Number;
    const NAME: &'static str = "test.echo";
    const MODULE: &'static str = "echo";
    const UNDOES_EFFECTS: bool = false;
    const THREADS_PER_ACTOR: u32 = 1;
    const CUDA_TYPES: &'static str = "";
    const CUDA_FUNCTIONS: &'static str = "";

    fn schema() -> Schema {
        Schema {
            name: Self::NAME.into(),
            about: String::new(),
            threads_per_actor: 1,
            state: u64::describe(),
            message: Number::describe(),
            reply: Number::describe(),
        }
    }

    fn handle(_: &mut u64, message: Number, ctx: &mut Context<'_>) -> Handled {
        ctx.reply(message);
        Ok(())
    }
}

pub const PAYLOAD_BYTES_MAX: u32 = 156;

/// An ask, and its payload.
type Asked = (Header, Vec<u8>);
/// An ask that has not been answered yet.
type Held = (Arc<Session>, Header, Vec<u8>);

/// An ingress that by default answers every ask immediately with the ask's own payload.
pub struct EchoIngress {
    pub types: Mutex<Vec<TypeLayout>>,
    /// The node's id.
    pub id: Mutex<String>,
    /// The accepted messages, in order: session, key, first number of the payload.
    pub taken: Mutex<Vec<(u32, u64, u64)>>,
    /// Whether to record messages in `taken`. Otherwise only `count` is updated.
    pub record: AtomicBool,
    pub count: AtomicUsize,
    /// The value of `count` when the last ask was taken.
    pub count_at_ask: AtomicUsize,
    /// The number of messages that there is room for, or `usize::MAX` for no limit.
    pub slots: AtomicUsize,
    pub room: Notify,
    /// Whether to hold asks instead of answering them.
    pub hold: AtomicBool,
    pub held: Mutex<Vec<Held>>,
    pub allows_wide_batches: AtomicBool,
    /// The number of the last durable message. `hurried` counts the clients' requests to make more messages durable.
    pub durable: AtomicU64,
    pub hurried: AtomicUsize,
    /// The node's cluster membership: the state that all nodes share, and this node's number.
    pub home: Mutex<Option<(Arc<Shared>, u32)>>,
    /// The node's view of the shard owners.
    pub owners: Mutex<wire::Owners>,
    /// For a standalone node, the highest accepted message number per client and shard.
    pub marks: Mutex<BTreeMap<(u32, usize), u64>>,
    /// The serial number of a revoked certificate.
    pub revoked: Mutex<Option<Vec<u8>>>,
}

/// The state that migrates with shards. The nodes share it, so it moves instantly and completely.
#[derive(Default)]
pub struct Shared {
    pub marks: Mutex<BTreeMap<(u32, usize), u64>>,
    /// The accepted asks and their payloads.
    pub asks: Mutex<BTreeMap<(u32, u64), Asked>>,
    /// The accepted asks that are still unanswered, and the sessions that will receive the replies.
    pub held: Mutex<BTreeMap<(u32, u64), Arc<Session>>>,
    /// The messages that any node accepted, in order: node, key, first number of the payload.
    pub taken: Mutex<Vec<(u32, u64, u64)>>,
}

impl Shared {
    pub fn answer_held(&self) {
        for (ask, session) in std::mem::take(&mut *self.held.lock()) {
            let (header, payload) = &self.asks.lock()[&ask];
            session.answer(reply_to(header), payload);
        }
    }
}

impl Default for EchoIngress {
    fn default() -> EchoIngress {
        EchoIngress {
            types: Mutex::new(vec![TypeLayout::of(&Echo::schema())]),
            id: Mutex::new("1".into()),
            taken: Mutex::default(),
            record: AtomicBool::new(true),
            count: AtomicUsize::new(0),
            count_at_ask: AtomicUsize::new(0),
            slots: AtomicUsize::new(usize::MAX),
            room: Notify::new(),
            hold: AtomicBool::new(false),
            held: Mutex::default(),
            allows_wide_batches: AtomicBool::new(true),
            durable: AtomicU64::new(u64::MAX),
            hurried: AtomicUsize::new(0),
            home: Mutex::default(),
            owners: Mutex::default(),
            marks: Mutex::default(),
            revoked: Mutex::default(),
        }
    }
}

fn number(payload: &[u8]) -> u64 {
    payload.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

impl EchoIngress {
    pub fn answer_held(&self) {
        for (session, ask, payload) in std::mem::take(&mut *self.held.lock()) {
            session.answer(reply_to(&ask), &payload);
        }
    }

    pub fn make_room(&self, slots: usize) {
        self.slots.store(slots, SeqCst);
        self.room.notify_waiters();
    }

    /// Accepts a message as a member of a cluster, if this node owns the actor.
    fn take(
        &self,
        shared: &Shared,
        node: u32,
        session: &Arc<Session>,
        number: u64,
        header: &Header,
        payload: &[u8],
    ) -> bool {
        // Hold the lock so that no shard moves in the meantime.
        let owners = self.owners.lock();
        let shard = shard_of(header.to().key);
        if owners.of_shards().nth(shard) != Some(node) {
            return false;
        }
        let ask = (session.number(), number);
        let is_new = shared.marks.lock().get(&(session.number(), shard)).is_none_or(|mark| number > *mark);
        if is_new {
            shared.marks.lock().insert((session.number(), shard), number);
            shared.taken.lock().push((node, header.to().key.0, self::number(payload)));
            self.count.fetch_add(1, SeqCst);
            if header.kind() == Some(Kind::Ask) {
                shared.asks.lock().insert(ask, (*header, payload.to_vec()));
                if self.hold.load(SeqCst) {
                    shared.held.lock().insert(ask, session.clone());
                }
            }
        }
        if header.kind() == Some(Kind::Ask) {
            self.tell(shared, session, number);
        }
        true
    }

    /// Answers an accepted ask, now or as soon as it is no longer held.
    fn tell(&self, shared: &Shared, session: &Arc<Session>, number: u64) {
        let ask = (session.number(), number);
        if let Some(waits) = shared.held.lock().get_mut(&ask) {
            *waits = session.clone();
            return;
        }
        match shared.asks.lock().get(&ask) {
            Some((header, payload)) => session.answer(reply_to(header), payload),
            None => session.answer(ingress::lost(session, number), &[]),
        }
    }

    pub fn numbers(&self) -> Vec<u64> {
        self.taken.lock().iter().map(|(_, _, number)| *number).collect()
    }
}

fn reply_to(ask: &Header) -> Header {
    ask.with_to(ask.from()).with_from(ask.to()).with_kind(Kind::Reply)
}

impl Ingress for EchoIngress {
    fn admit(&self, session: &Arc<Session>, batch: &[u8]) -> usize {
        let mut slots = self.slots.load(SeqCst);
        let mut rest = batch;
        while slots > 0 {
            let Some((header, payload, after)) = message::split_first(rest) else { break };
            let (client, low) = session_and_number(header.from());
            let place = session.whole_number(low);
            if let Some((shared, node)) = &*self.home.lock() {
                if !self.take(shared, *node, session, place, &header, payload) {
                    break;
                }
                rest = after;
                continue;
            }
            let lane = (client, shard_of(header.to().key));
            if self.marks.lock().get(&lane).is_some_and(|mark| place <= *mark) {
                // Drop a duplicate. Its reply is no longer available.
                if header.kind() == Some(Kind::Ask) {
                    session.answer(ingress::lost(session, place), &[]);
                }
                rest = after;
                continue;
            }
            self.marks.lock().insert(lane, place);
            slots -= usize::from(slots != usize::MAX);
            self.count.fetch_add(1, SeqCst);
            if self.record.load(SeqCst) {
                self.taken.lock().push((session.number(), header.to().key.0, number(payload)));
            }
            if header.kind() == Some(Kind::Ask) {
                self.count_at_ask.store(self.count.load(SeqCst), SeqCst);
                if self.hold.load(SeqCst) {
                    self.held.lock().push((session.clone(), header, payload.to_vec()));
                } else {
                    session.answer(reply_to(&header), payload);
                }
            }
            rest = after;
        }
        self.slots.store(slots, SeqCst);
        batch.len() - rest.len()
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if self.slots.load(SeqCst) == 0 {
                self.room.notified().await;
            }
        })
    }

    fn owners(&self) -> wire::Owners {
        self.owners.lock().clone()
    }

    fn is_elsewhere(&self, to: ActorId) -> bool {
        let Some((_, number)) = *self.home.lock() else { return false };
        self.owners.lock().of_shards().nth(shard_of(to.key)) != Some(number)
    }

    fn allows_wide_batches(&self) -> bool {
        self.allows_wide_batches.load(SeqCst)
    }

    fn is_revoked(&self, serial: &[u8]) -> bool {
        self.revoked.lock().as_deref() == Some(serial)
    }

    fn about(&self) -> About {
        let home = match &*self.home.lock() {
            Some((_, number)) => Home { id: "cluster".into(), number: *number },
            None => Home { id: self.id.lock().clone(), number: 0 },
        };
        About {
            home,
            node: NodeName {
                id: self.id.lock().clone(),
                name: "echo".into(),
                cluster: "tests".into(),
                version: "0".into(),
            },
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            types: self.types.lock().clone(),
        }
    }
}

impl ClientLedger for EchoIngress {
    fn forget(&self, gone: Gone) {
        self.marks.lock().retain(|(client, _), _| *client != gone.number);
    }

    fn attach(&self, session: &Arc<Session>, _: u64, waiting: &mut dyn Iterator<Item = u64>) {
        for number in waiting {
            match &*self.home.lock() {
                Some((shared, _)) => self.tell(shared, session, number),
                None => session.answer(ingress::lost(session, number), &[]),
            }
        }
    }

    fn covered(&self, _: u32, taken: u64) -> u64 {
        taken.min(self.durable.load(SeqCst))
    }

    fn hurry(&self) {
        self.hurried.fetch_add(1, SeqCst);
    }
}

impl Requests for EchoIngress {
    fn request(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            match request {
                Request::Status => Response::Status(Box::default()),
                Request::Settle { .. } => Response::Settled(Settled { settled: true, queued: 0, waited_ms: 0 }),
                Request::Devices => std::future::pending().await,
                _ => Response::Failed(wire::Failed::new(
                    ringhold_wire::wire::Code::Unavailable,
                    "this node has nothing of the kind",
                )),
            }
        })
    }
}

/// A server with its authority.
pub struct Node {
    pub network: Arc<dyn Network>,
    pub authority: Arc<Authority>,
    pub ingress: Arc<EchoIngress>,
    pub server: Server,
}

impl Node {
    pub fn start(network: Arc<dyn Network>) -> Node {
        let authority = Arc::new(Authority::in_memory(&*network).unwrap());
        Node::at(network, authority, None)
    }

    /// Starts a node that is a member of a cluster if `home` is set.
    pub fn at(network: Arc<dyn Network>, authority: Arc<Authority>, home: Option<(Arc<Shared>, u32)>) -> Node {
        let ingress = Arc::new(EchoIngress { home: Mutex::new(home), ..EchoIngress::default() });
        let server = serve(&network, &authority, ingress.clone(), "127.0.0.1:0".parse().unwrap());
        Node { network, authority, ingress, server }
    }

    pub fn counters(&self) -> &Counters {
        self.server.counters()
    }

    pub fn options(&self) -> Options {
        self.options_as(self.authority.identity(Role::Client, &*self.network).unwrap())
    }

    pub fn options_as(&self, identity: Identity) -> Options {
        let mut options = Options::new(self.server.address().to_string(), identity).with::<Echo>();
        options.network = self.network.clone();
        options
    }

    pub async fn client(&self) -> Client {
        Client::connect(self.options()).await.unwrap()
    }

    /// Opens a connection without any streams.
    pub async fn raw(&self) -> Connection {
        self.raw_with(&self.authority.identity(Role::Client, &*self.network).unwrap()).await
    }

    async fn raw_with(&self, identity: &Identity) -> Connection {
        let endpoint = transport::client_endpoint(&self.network, self.server.address()).unwrap();
        let config = transport::client_config(&self.network, identity).unwrap();
        endpoint.connect_with(config, self.server.address(), NODE_NAME).unwrap().await.unwrap()
    }

    /// Opens a connection, sends the hello, and opens the lane.
    pub async fn raw_lane(&self) -> RawLane {
        self.raw_lane_as(&hello()).await.0
    }

    /// Like `raw_lane`, with this hello. Also returns the node's welcome.
    pub async fn raw_lane_as(&self, hello: &Hello) -> (RawLane, Welcome) {
        self.raw_lane_with(&self.authority.identity(Role::Client, &*self.network).unwrap(), hello).await
    }

    /// Like `raw_lane_as`, with this certificate.
    pub async fn raw_lane_with(&self, identity: &Identity, hello: &Hello) -> (RawLane, Welcome) {
        let connection = self.raw_with(identity).await;
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&Preamble::new(StreamKind::Control).to_bytes()).await.unwrap();
        wire::send(&mut send, hello).await.unwrap();
        let greeting: Greeting = wire::receive(&mut recv, wire::RESPONSE_BYTES_MAX).await.unwrap();
        let Greeting::Welcome(welcome) = greeting else { panic!("{greeting:?}") };
        let (mut lane, answers) = connection.open_bi().await.unwrap();
        lane.write_all(&Preamble::new(StreamKind::Lane).to_bytes()).await.unwrap();
        (RawLane { connection, _control: (send, recv), lane, answers }, welcome)
    }
}

pub struct RawLane {
    pub connection: Connection,
    _control: (SendStream, RecvStream),
    pub lane: SendStream,
    pub answers: RecvStream,
}

impl RawLane {
    /// Returns the code and the reason with which the node closed the connection.
    pub async fn closed(&self) -> (u64, String) {
        closed(&self.connection).await
    }
}

pub async fn closed(connection: &Connection) -> (u64, String) {
    match connection.closed().await {
        quinn::ConnectionError::ApplicationClosed(close) => {
            (close.error_code.into_inner(), String::from_utf8_lossy(&close.reason).into_owned())
        }
        other => panic!("the connection ended otherwise: {other}"),
    }
}

pub fn hello() -> Hello {
    let mut lane = wire::Lane { first: 1, ..wire::Lane::default() };
    RealNetwork.random(&mut lane.client);
    Hello { client: "raw".into(), lane, ..Hello::default() }
}

pub fn serve(
    network: &Arc<dyn Network>,
    authority: &Authority,
    ingress: Arc<EchoIngress>,
    listen: SocketAddr,
) -> Server {
    let identity = authority.identity(Role::Node, &**network).unwrap();
    serve_as(network, identity, ingress, listen, None)
}

pub fn serve_as(
    network: &Arc<dyn Network>,
    identity: Identity,
    ingress: Arc<EchoIngress>,
    listen: SocketAddr,
    peers: Option<Peers>,
) -> Server {
    let waits_for = Default::default();
    let options = server::Options { listen, identity, network: network.clone(), sessions_max: 8, peers, waits_for };
    Server::start(options, Arc::new(Sessions::default()), ingress).unwrap()
}

/// Encodes a frame with these messages. Messages without a number are numbered starting from the mark.
pub fn frame(mark: u64, messages: &[(Header, Vec<u8>)]) -> Vec<u8> {
    if messages.is_empty() {
        return FrameHeader { flags: FLAG_PACKED, mark, ..FrameHeader::default() }.to_bytes().to_vec();
    }
    let mut buffer = FrameBuffer::default();
    for (number, (header, payload)) in (mark + 1..).zip(messages) {
        let message = ClientMessage {
            number,
            heard: Hlc(header.hlc),
            to: header.to().into(),
            len: header.len() as u32,
            kind: header.kind().unwrap(),
        };
        buffer.push_packed(&message, |to| to.copy_from_slice(payload));
    }
    buffer.seal(0, 0);
    buffer.bytes().to_vec()
}

pub fn tell(value: u64) -> (Header, Vec<u8>) {
    let to = ActorId::new(Echo::TYPE, Key(1));
    (Header::new(Kind::Tell, to, client_id(0, 0), 24, Hlc(0)), Number(value).to_bytes())
}

/// Waits until a condition holds, without a fixed sleep. Panics after a timeout.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(tokio::time::Instant::now() < deadline, "waited in vain: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
