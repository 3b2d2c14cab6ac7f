//! A link to one node. It connects when there is something to send, and reconnects after a loss.

mod give_up;
mod owners;
mod request;
mod session;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::Connection;
use ringhold_actor::id::TypeId;
use ringhold_wire::backoff::{Backoff, shortened};
use ringhold_wire::frame::client_messages;
use ringhold_wire::network::{BoxFuture, chance};
use ringhold_wire::producer::fenced;
use ringhold_wire::transport::Lost;
use ringhold_wire::wire::{Before, Close, Denied, Lane, MESSAGES, Refused, Resumed, Welcome};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::connect::{ConnectFailure, Connected, connect_again, connect_any};
use super::outbox::Outbox;
use super::retained::Retained;
use super::shared::ClientState;
use super::stuck::Delay;
use super::visited::Visited;
use super::{BACKOFF, CLOSE_DEADLINE, Code, Error, Options, Shared, refusal};
pub(super) use give_up::end;
use give_up::{give_up_unsent, give_up_written};
pub(super) use owners::{Refreshed, poll_owners, refresh_owners};
use owners::{ask_others, ask_while_connecting, learn};
pub(super) use request::{request, request_at, request_name};
use session::{SessionEnd, run};

/// If shards move again within this time of a session's start, the next session waits: the nodes' tables disagree.
const MOVED_SETTLES: Duration = Duration::from_secs(1);
/// A node that has stopped in order may be restarting for a deploy. For this long, the pause between attempts doubles only so often, or the
/// client would wait up to twice as long as the node is away.
const RESTART_TIME: Duration = Duration::from_secs(3);
const RESTART_DOUBLINGS: u32 = 2;

/// A restored cluster may lack messages that were durable, and later offsets would make it skip them.
const OTHER_CLUSTER: &str =
    "the producer is fenced: its cluster was restored or replaced. Open it again, and continue from its position";

/// See the module's documentation.
pub(super) struct Link {
    pub index: usize,
    /// The messages written to the node that may have to be sent again.
    pub retained: Mutex<Retained>,
    /// Wakes the writer, or the task that waits for a reason to connect: there is something to write, or the client is
    /// closing.
    pub writer: Notify,
    /// Wakes the session: the messages it carries may have changed, so that a new session is needed.
    restart: Notify,
    /// Connect even if nothing waits to be written.
    wanted: AtomicBool,
    /// Whether the node's last frame allowed batches to widen their window.
    pub is_wide: AtomicBool,
    /// The number of the last message that the node has held back because of a quota, and the cause.
    delay: Mutex<Option<(u64, Delay)>>,
    state: Mutex<State>,
}

/// The state of the connection.
#[derive(Default)]
struct State {
    /// `None` while disconnected.
    connection: Option<Connection>,
    /// The node's latest welcome.
    welcome: Option<Welcome>,
    address: String,
    /// Why the last attempt to connect failed, if there has been no connection since.
    failed: Option<String>,
}

impl Link {
    pub fn new(index: usize) -> Link {
        Link {
            index,
            retained: Mutex::default(),
            writer: Notify::new(),
            restart: Notify::new(),
            wanted: AtomicBool::new(false),
            is_wide: AtomicBool::new(false),
            delay: Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Returns why the node holds back a message, if it has reported that.
    pub fn delay(&self) -> Option<Delay> {
        let (number, delay) = self.delay.lock().clone()?;
        let confirmed = self.retained.lock().confirmed();
        (number > confirmed && self.connection().is_some()).then_some(delay)
    }

    /// Records that the node holds back the message with this number. Logs each new cause.
    fn report_delay(&self, number: u64, delay: Delay) {
        let before = self.delay.lock().replace((number, delay.clone()));
        if before.is_none_or(|(_, before)| before != delay) {
            tracing::warn!("{delay}");
        }
    }

    /// Makes the link connect, or start a new session if the messages to carry have changed.
    pub fn want(&self) {
        self.wanted.store(true, SeqCst);
        self.writer.notify_one();
        self.restart.notify_one();
    }

    /// Lets the link stop connecting, unless it has messages to carry.
    pub fn cancel_want(&self) {
        self.wanted.store(false, SeqCst);
    }

    pub fn welcome(&self) -> Option<Welcome> {
        self.state.lock().welcome.clone()
    }

    pub fn address(&self) -> String {
        self.state.lock().address.clone()
    }

    pub fn connection(&self) -> Option<Connection> {
        self.state.lock().connection.clone()
    }

    fn joined(&self, connected: &Connected) {
        self.wanted.store(false, SeqCst);
        *self.state.lock() = State {
            connection: Some(connected.connection.clone()),
            welcome: Some(connected.welcome.clone()),
            address: connected.address.clone(),
            failed: None,
        };
    }

    /// Closes the connection if its node belongs to another cluster than `home`, so that the node answers no more requests.
    fn disconnect_unless_in(&self, home: &str) {
        let mut state = self.state.lock();
        let is_elsewhere = state.welcome.as_ref().is_some_and(|welcome| welcome.home != home);
        if let Some(connection) = state.connection.take_if(|_| is_elsewhere) {
            connection.close(Close::Done.code(), b"");
        }
    }

    /// Explains why nothing reaches the node, as far as the client knows.
    pub fn why_not(&self) -> String {
        if let Some(delay) = self.delay() {
            return delay.to_string();
        }
        let state = self.state.lock();
        match (&state.connection, &state.failed) {
            (None, Some(failed)) => format!("The node is not connected: {failed}"),
            (None, None) => "The node is not connected".into(),
            (Some(_), _) => {
                "The node is connected, but is full, cannot commit, or may not run its devices now: see `ringhold health` and \
                 the node's log"
                    .into()
            }
        }
    }
}

/// How often the first connection is retried because the client's rights changed meanwhile, for example when its tenant
/// was added.
const RIGHTS_RETRIES_MAX: usize = 3;

/// Makes the first connection. The caller handles its errors.
pub(super) async fn connect_first(options: Options) -> Result<(Arc<Shared>, Session), Error> {
    let mut client = [0; 16];
    options.network.random(&mut client);
    let lane = Lane { client, first: 1, ..Lane::default() };
    let mut connected = connect_any(&options, &options.addresses, &lane, &|| false).await;
    for _ in 0..RIGHTS_RETRIES_MAX {
        match &connected {
            Err(none) if none.has_changed() => {}
            _ => break,
        }
        connected = connect_any(&options, &options.addresses, &lane, &|| false).await;
    }
    let connected = connected.map_err(|none| none.error)?;
    let welcome = &connected.welcome;
    let link = Arc::new(Link::new(0));
    link.joined(&connected);
    let denied = denied(&options);
    let known = ClientState {
        who: Some(who(welcome)),
        unreported: None,
        unreported_tells: 0,
        reported_failures: Default::default(),
        ended: false,
    };
    let shared = Arc::new(Shared {
        type_ids: options.types.iter().map(|t| TypeId::of(&t.name)).collect(),
        options,
        client,
        outbox: Mutex::new(Outbox::new(welcome, link, denied)),
        asks: Mutex::default(),
        known: Mutex::new(known),
        room: Notify::new(),
        wants_room: AtomicBool::new(false),
        gather_us: AtomicU64::new(0),
        is_producer: AtomicBool::new(false),
        changed: Notify::new(),
        unconfirmed_lost: Default::default(),
        first_abandoned: AtomicU64::new(u64::MAX),
        abandoned_tells: Default::default(),
        dismissals: Default::default(),
        stops: Default::default(),
        durability: Default::default(),
        heard: Default::default(),
        closing: AtomicBool::new(false),
        over: AtomicBool::new(false),
        reconnects: Default::default(),
    });
    learn(&shared, &connected.connection, &welcome.owners);
    Ok((shared, Session { connected, generation: 0 }))
}

/// Returns why this client may not send messages, if that is so: a node would close the connection for them.
fn denied(options: &Options) -> Option<Denied> {
    options.identity.principal().and_then(|principal| MESSAGES.allows(&principal).err())
}

fn who(welcome: &Welcome) -> Before {
    Before { home: welcome.home.clone(), session: welcome.session, born: welcome.born }
}

/// A connection that carries the messages its link retained in this generation.
pub(super) struct Session {
    connected: Connected,
    generation: u64,
}

/// Why the task that drives a link stops.
enum Stop {
    /// The client is closing, and this link has finished its work or was lost before.
    Closed(Option<Lost>),
    /// The client cannot continue.
    Failed(Box<Error>, Lost),
    /// Another link has ended the client.
    Over,
}

/// Drives a link for as long as the client lives.
pub(super) fn drive(shared: Arc<Shared>, link: Arc<Link>, first: Option<Session>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (failed, lost) = match keep(&shared, &link, first).await {
            Stop::Over => return,
            Stop::Failed(error, lost) => (*error, lost),
            Stop::Closed(lost) => {
                if !close(&shared, &link, lost.as_ref()) {
                    return;
                }
                (Error::Closed, lost.unwrap_or(Lost::Here))
            }
        };
        end(&shared, failed, &lost);
    })
}

async fn keep(shared: &Arc<Shared>, link: &Arc<Link>, first: Option<Session>) -> Stop {
    let mut next = first;
    // The connection of the last session, if only the session has ended.
    let mut open: Option<Connected> = None;
    let mut lost = None;
    let mut moves = 0;
    let mut pause = Duration::ZERO;
    loop {
        let mut session = match next.take() {
            Some(session) => session,
            None => {
                if let Some(idle) = open.take_if(|_| !has_work(shared, &shared.outbox.lock(), link)) {
                    idle.connection.close(Close::Again.code(), b"");
                }
                if let Err(stop) = reason_to_connect(shared, link, lost.as_ref()).await {
                    return stop;
                }
                match reach(shared, link, open.take(), lost.as_ref(), pause).await {
                    Ok(Some(session)) => session,
                    Ok(None) => continue,
                    Err(stop) => return stop,
                }
            }
        };
        let started = Instant::now();
        let ended = run(shared, link, &mut session).await;
        link.state.lock().connection = None;
        let Session { connected, generation } = session;
        // A closed connection sends its remaining packets in the background.
        open = Some(connected).filter(|connected| connected.connection.close_reason().is_none());
        (lost, pause) = (None, Duration::ZERO);
        moves = match (&ended, started.elapsed() < MOVED_SETTLES) {
            (SessionEnd::Moved, true) => moves + 1,
            _ => 0,
        };
        match ended {
            SessionEnd::Over => return Stop::Over,
            SessionEnd::Fenced => return Stop::Failed(Error::Failed(fenced()).into(), Lost::Here),
            SessionEnd::Done if finish(shared, link, generation) => return Stop::Closed(None),
            SessionEnd::Done | SessionEnd::Restart => {}
            SessionEnd::Moved if moves > 1 => pause = BACKOFF.after(moves, 0.0),
            SessionEnd::Moved => {}
            SessionEnd::Lost(why) => {
                tracing::warn!(address = link.address(), "connection lost: {why}");
                if matches!(why, Lost::Closed { close: Some(Close::Again), .. }) {
                    shared.dismissals.fetch_add(1, Relaxed);
                }
                if matches!(why, Lost::Closed { close: Some(Close::Stopping), .. }) {
                    shared.stops.fetch_add(1, SeqCst);
                }
                shared.changed.notify_waiters();
                if shared.closing.load(SeqCst) {
                    return Stop::Closed(Some(why));
                }
                (lost, pause) = (Some(why), BACKOFF.first);
            }
        }
    }
}

/// Ends a link if all of its messages have been carried. Returns whether it did; the link takes no more messages then.
fn finish(shared: &Shared, link: &Link, generation: u64) -> bool {
    let mut outbox = shared.outbox.lock();
    let out = &mut outbox.links[link.index];
    let finished = out.unsent.frames.is_empty() && link.retained.lock().generation() == generation;
    if finished {
        out.end();
    }
    finished
}

/// Records that a link has stopped because the client is closing. Returns whether it was the last one.
fn close(shared: &Shared, link: &Link, lost: Option<&Lost>) -> bool {
    let wakers = {
        let mut outbox = shared.outbox.lock();
        outbox.live -= 1;
        if outbox.live == 0 {
            return true;
        }
        // A link that finished may have been given more messages since; another task drives it then.
        let Some(lost) = lost else { return false };
        outbox.links[link.index].end();
        let mut asks = shared.asks.lock();
        let mut wakers = give_up_written(shared, (&outbox, None), &mut asks, link, &BTreeSet::new(), lost);
        give_up_unsent(shared, &mut outbox, link.index, lost);
        wakers.extend(asks.lose(|_, shard| outbox.routes.of_shard(shard) == link.index));
        wakers
    };
    wakers.into_iter().for_each(Waker::wake);
    shared.changed.notify_waiters();
    false
}

/// Resolves once there is a reason to connect.
async fn reason_to_connect(shared: &Shared, link: &Link, lost: Option<&Lost>) -> Result<(), Stop> {
    loop {
        if shared.over.load(SeqCst) {
            return Err(Stop::Over);
        }
        {
            let mut outbox = shared.outbox.lock();
            if has_work(shared, &outbox, link) || lost.is_some() && !others_are_connected(&outbox, link) {
                return Ok(());
            }
            if shared.closing.load(SeqCst) {
                outbox.links[link.index].end();
                return Err(Stop::Closed(None));
            }
        }
        link.writer.notified().await;
    }
}

fn has_work(shared: &Shared, outbox: &Outbox, link: &Link) -> bool {
    let unsent = !outbox.links[link.index].unsent.frames.is_empty();
    // An ask's effects may be durable and known to be so while its answer is still to come.
    let asks = || shared.asks.lock().shards().into_iter().any(|shard| outbox.routes.of_shard(shard) == link.index);
    unsent || link.wanted.load(SeqCst) || asks() || !link.retained.lock().is_empty()
}

fn others_are_connected(outbox: &Outbox, link: &Link) -> bool {
    outbox.links.iter().any(|out| out.link.index != link.index && out.link.connection().is_some())
}

/// Connects. Returns `None` if there is no longer a reason to.
async fn reach(
    shared: &Arc<Shared>,
    link: &Arc<Link>,
    mut open: Option<Connected>,
    lost: Option<&Lost>,
    pause: Duration,
) -> Result<Option<Session>, Stop> {
    if let Some(lost) = lost.filter(|lost| lost.is_final()) {
        let address = link.address();
        let error = match lost {
            Lost::Closed { close: Some(Close::Refused), reason, .. } => {
                Error::Refused { address, refused: Refused::Certificate(reason.clone()) }
            }
            lost => Error::Protocol { address, detail: lost.to_string() },
        };
        return Err(Stop::Failed(error.into(), lost.clone()));
    }
    let started = Instant::now();
    let backoff = Backoff { first: pause.max(BACKOFF.first), ..BACKOFF };
    // Random in part, so that the clients of a restarted node do not all reconnect at once.
    let chance = || chance(&*shared.options.network);
    let (mut wait, mut failures) = (shortened(pause, chance()), 0);
    // One timer for all attempts: each may take longer than a closing client waits.
    let leaves = leaving(shared, link, lost);
    tokio::pin!(leaves);
    for round in 0.. {
        let attempt = async {
            if !wait.is_zero() {
                sleep(wait).await;
            }
            let (lane, generation, addresses) = hello(shared, link);
            // Another link may reach a different cluster meanwhile. A node there would take this hello for that of a new client,
            // and would forget the session that the other link has begun.
            let home = |who: &Option<Before>| who.as_ref().map(|who| who.home.clone());
            let is_outdated = || home(&shared.known.lock().who) != home(&lane.before);
            (connect_again(&shared.options, open.take(), &addresses, &lane, &is_outdated).await, lane, generation)
        };
        let (attempt, lane, generation) = tokio::select! {
            biased;
            stop = &mut leaves => return Err(stop),
            attempt = attempt => attempt,
            () = ask_while_connecting(shared, link) => unreachable!("it never ends"),
        };
        let none = match attempt {
            Ok(connected) if shared.is_producer.load(SeqCst) && !is_at_home(&lane, &connected.welcome) => {
                return Err(Stop::Failed(refusal(Code::ProducerFenced, OTHER_CLUSTER).into(), Lost::Here));
            }
            Ok(connected) => match join(shared, link, &connected, &lane, generation, lost) {
                true => return Ok(Some(Session { connected, generation })),
                false => {
                    open = Some(connected);
                    wait = Duration::ZERO;
                    continue;
                }
            },
            Err(none) => none,
        };
        let ConnectFailure { error, hopeless, .. } = none;
        let given_up = shared.options.reconnect_limit.is_some_and(|limit| started.elapsed() >= limit);
        if hopeless || given_up {
            return Err(Stop::Failed(error.into(), lost.cloned().unwrap_or(Lost::Here)));
        }
        tracing::debug!("connecting again after: {error}");
        link.state.lock().failed = Some(error.to_string());
        report_replaced(shared, error);
        tokio::select! {
            biased;
            stop = &mut leaves => return Err(stop),
            () = ask_others(shared, link, round, 1) => {}
        }
        let outbox = shared.outbox.lock();
        if !has_work(shared, &outbox, link) && others_are_connected(&outbox, link) {
            return Ok(None);
        }
        wait = backoff.after(failures, chance());
        let has_stopped = matches!(lost, Some(Lost::Closed { close: Some(Close::Stopping), .. }));
        let may_be_back_soon = has_stopped && started.elapsed() < RESTART_TIME;
        failures += u32::from(!may_be_back_soon || failures < RESTART_DOUBLINGS);
    }
    unreachable!("it only ends by returning")
}

/// Makes asks and requests fail at once, with the reason, for as long as only nodes of a replaced cluster answer.
fn report_replaced(shared: &Shared, error: Error) {
    let mut outbox = shared.outbox.lock();
    if !error.is_replaced_cluster() || outbox.connected().next().is_some() {
        outbox.replaced = None;
        return;
    }
    if outbox.replaced.is_none() {
        tracing::warn!("{error}");
    }
    outbox.replaced = Some(error);
    drop(outbox);
    shared.changed.notify_waiters();
}

/// Resolves when connecting has become pointless. A closing client does not wait for a node that was lost or from which
/// it needs nothing, and waits only briefly for any other.
async fn leaving(shared: &Shared, link: &Link, lost: Option<&Lost>) -> Stop {
    closing(shared).await;
    if shared.over.load(SeqCst) {
        return Stop::Over;
    }
    let waits = {
        let outbox = shared.outbox.lock();
        let unsent = !outbox.links[link.index].unsent.frames.is_empty();
        unsent || !link.retained.lock().is_empty() || shared.asks.lock().any_waits()
    };
    if lost.is_none() && waits {
        sleep(CLOSE_DEADLINE).await;
    }
    Stop::Closed(Some(lost.cloned().unwrap_or(Lost::Here)))
}

fn start(shared: &Arc<Shared>, links: Vec<Arc<Link>>) {
    for link in links {
        tokio::spawn(drive(shared.clone(), link, None));
    }
}

/// Returns the lane for the link's next hello, the generation that it carries, and the node's possible addresses.
fn hello(shared: &Shared, link: &Link) -> (Lane, u64, Vec<String>) {
    let mut outbox = shared.outbox.lock();
    let Outbox { routes, links, .. } = &mut *outbox;
    let mut asks = shared.asks.lock();
    let retained = link.retained.lock();
    let mut gone = asks.open(|shard| routes.of_shard(shard) == link.index);
    for comes in retained.has(&gone) {
        gone.remove(&comes);
    }
    for (comes, _) in client_messages(links[link.index].unsent.sealed()) {
        gone.remove(&comes.number);
    }
    let waiting = asks.resume(&gone);
    let node = &routes.nodes()[link.index];
    let before = shared.known.lock().who.clone();
    let (first, again) = (retained.first(), retained.written());
    let lane =
        Lane { client: shared.client, node: node.number, first, again, waiting, before, table: routes.version() };
    let mut addresses = Vec::new();
    if node.number != 0 {
        addresses.push(link.address());
        addresses.extend(node.address.clone());
    }
    addresses.extend(shared.options.addresses.iter().cloned());
    let mut seen = BTreeSet::new();
    addresses.retain(|address| !address.is_empty() && seen.insert(address.clone()));
    (lane, retained.generation(), addresses)
}

fn is_at_home(said: &Lane, welcome: &Welcome) -> bool {
    said.before.as_ref().is_some_and(|before| before.home == welcome.home)
}

/// Records a new connection. Returns whether it carries the right messages: if not, another session is needed.
fn join(
    shared: &Arc<Shared>,
    link: &Arc<Link>,
    connected: &Connected,
    said: &Lane,
    generation: u64,
    lost: Option<&Lost>,
) -> bool {
    let welcome = &connected.welcome;
    let forgotten = || Lost::Other("the node no longer knows which messages it has received".into());
    let lost_for_good = lost.cloned().unwrap_or_else(forgotten);
    // A producer can resend its messages even then, because their offsets identify them.
    let is_forgotten = welcome.resumed == Resumed::Forgotten && !shared.is_producer.load(SeqCst);
    let (wakers, driven, joined) = {
        let mut outbox = shared.outbox.lock();
        let mut asks = shared.asks.lock();
        if outbox.failed.is_some() || link.retained.lock().generation() != generation {
            return false;
        }
        // Another link may have reached the recovered cluster since the handshake.
        if Visited::of(&shared.options).enter(&connected.address, &welcome.home).is_err() {
            return false;
        }
        let at_home = is_at_home(said, welcome);
        shared.known.lock().who = Some(who(welcome));
        let (mut wakers, mut driven) = (Vec::new(), Vec::new());
        if !at_home {
            // This is another cluster or a standalone node: nothing written before counts there, whichever node it was
            // written to.
            let none = BTreeSet::new();
            for out in &outbox.links {
                wakers.extend(give_up_written(shared, (&outbox, None), &mut asks, &out.link, &none, &lost_for_good));
                out.link.disconnect_unless_in(&welcome.home);
            }
            let learnt = outbox.routes.restart_link(link.index, welcome.number);
            driven.extend(outbox.deal(&learnt, &asks));
        }
        // Update the routes first: only messages that this node received, for shards that it still owns, can be lost
        // with the session.
        let learnt = outbox.routes.learn(&welcome.owners);
        if at_home && is_forgotten {
            let (waiting, routes) = (said.waiting().collect(), (&*outbox, learnt.as_ref()));
            wakers.extend(give_up_written(shared, routes, &mut asks, link, &waiting, &lost_for_good));
        }
        if let Some(learnt) = learnt {
            driven.extend(outbox.deal(&learnt, &asks));
        }
        outbox.joined(link.index, welcome, denied(&shared.options));
        let mut retained = link.retained.lock();
        let joined = retained.generation() == generation;
        if joined {
            if !is_forgotten {
                retained.resume();
            }
            link.joined(connected);
        }
        (wakers, driven, joined)
    };
    wakers.into_iter().for_each(Waker::wake);
    start(shared, driven);
    if joined && lost.is_some() {
        tracing::info!(address = connected.address, "connected again");
        shared.reconnects.fetch_add(1, Relaxed);
    }
    shared.changed.notify_waiters();
    joined
}

/// Resolves when the client is closing or has ended.
async fn closing(shared: &Shared) {
    when(shared, || shared.closing.load(SeqCst) || shared.over.load(SeqCst)).await;
}

pub(super) async fn when(shared: &Shared, holds: impl Fn() -> bool) {
    loop {
        let changed = shared.changed.notified();
        tokio::pin!(changed);
        changed.as_mut().enable();
        if holds() {
            return;
        }
        changed.await;
    }
}
