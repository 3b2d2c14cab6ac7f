//! The node's side of a client session.

mod clock;
mod open_asks;
mod refusals;
mod table;
mod timed_ask;
mod traces;

pub use table::Sessions;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Acquire, Ordering::Relaxed, Ordering::Release,
    Ordering::SeqCst,
};

use parking_lot::Mutex;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::fault::Fault;
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::frame::{FrameBuffer, session_and_number, whole_number};
use ringhold_wire::tls::Principal;
use ringhold_wire::wire::{ANSWER_BYTES_MAX, Close, Code, Hello, SessionStatus, Welcome};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::clients::{Arrival, Client};
use super::former::FormerTypes;
use super::observed::Observed;
use super::slowest::Answered;
use super::tenants::Tenants;
use crate::device::dispatcher::NewMessages;
use crate::device::producers::Instance;
use crate::runtime::signal::Signal;
use crate::runtime::tracer::Origin;
use clock::ClientClock;
use open_asks::{Came, Frame, OpenAsks};
use timed_ask::TimedAsk;
use traces::Traces;

/// The error for a client whose certificate was revoked.
pub(crate) const REVOKED: &str = "the client's certificate was revoked: have an operator issue another";
/// The reason for closing a client's connection after its certificate was revoked or its tenant was added.
pub(crate) const RIGHTS_CHANGED: &str = "what the client's certificate allows has just changed";

/// The maximum length of the client name that is stored with a slow ask.
pub(crate) const CLIENT_CHARS_MAX: usize = 64;

/// One session of a client. It lasts from a hello until the next hello on the same connection, or until the connection
/// closes.
pub struct Session {
    pub(crate) arrival: Arrival,
    /// The number of the last message that an earlier connection may have carried.
    again: u64,
    /// The number of messages received.
    messages_in: AtomicU64,
    /// The number before the first message of the current frame.
    near: AtomicU64,
    pub(crate) clock: ClientClock,
    /// Whether the next message is for an actor on another node.
    pub(crate) moved: AtomicBool,
    /// Whether the client has sent a producer's tell or a request about producers.
    pub(crate) is_producer: AtomicBool,
    /// The sender's key in the last message whose delay was reported.
    delayed: AtomicU64,
    /// The last message that counts as covered only because its device has stopped, or zero.
    pub(crate) stranded: AtomicU64,
    address: SocketAddr,
    client: String,
    /// The holder of the certificate that the connection presents.
    principal: Principal,
    admin: bool,
    tenant: Tenant,
    tenants: Arc<Tenants>,
    opened: Instant,
    asks_max: i64,
    payload_bytes_max: usize,
    counters: Arc<Counters>,
    /// The types for which the client uses a former version.
    former: FormerTypes,
    outgoing: Mutex<Outgoing>,
    /// Wakes the lane's writer: there are answers, a mark or a flag to send.
    pub(crate) writer: Notify,
    /// Wakes the lane's reader while it waits for asks to be answered or for answers to be read.
    pub(crate) reader: Notify,
    /// The number of admitted, unanswered asks. It is briefly negative if an answer arrives before its ask is counted.
    asks_waiting: AtomicI64,
    timed: TimedAsk,
    pub(crate) traces: Traces,
    observed: Arc<Observed>,
    /// The number of the last message that the node has accepted from the client.
    pub(crate) taken: AtomicU64,
    /// The last message up to which all effects are durable.
    covered: AtomicU64,
    /// The client waits to hear that the messages up to this one are durable.
    pub(crate) awaited: AtomicU64,
    /// The reason why the connection must be closed.
    dismissal: Mutex<Option<Fault>>,
    /// Signals `dismissal`.
    dismissed: Notify,
    /// Set once the session's lane must stop.
    pub(crate) over: Signal,
    pub(crate) held_back: AtomicBool,
    /// When the current frame began to wait for room, in nanoseconds since the session's start. Zero if it is not
    /// waiting.
    waits_since: AtomicU64,
    answers_out: AtomicU64,
    has_lane: AtomicBool,
    /// Whether the lane has closed cleanly and the client has every answer.
    pub(crate) lane_finished: AtomicBool,
    requests_open: AtomicU32,
}

#[derive(Default)]
struct Outgoing {
    frames: FrameBuffer,
    /// How many messages in the frames are reports of refused tells, and not answers.
    reports: u64,
    open: OpenAsks,
    closed: bool,
}

impl Session {
    pub(crate) fn new(
        welcome: &Welcome,
        arrival: Arrival,
        hello: &Hello,
        (address, principal, tenant): (SocketAddr, Principal, Tenant),
        former: FormerTypes,
        sessions: &Sessions,
    ) -> Session {
        let before = hello.lane.first.saturating_sub(1);
        Session {
            arrival,
            again: hello.lane.again,
            messages_in: AtomicU64::new(0),
            near: AtomicU64::new(before),
            clock: ClientClock::default(),
            moved: AtomicBool::new(false),
            is_producer: AtomicBool::new(false),
            delayed: AtomicU64::new(0),
            stranded: AtomicU64::new(0),
            address,
            client: hello.client.clone(),
            principal,
            admin: hello.admin,
            tenant,
            tenants: sessions.tenants().clone(),
            opened: Instant::now(),
            asks_max: i64::from(welcome.asks_max),
            payload_bytes_max: welcome.payload_bytes_max as usize,
            counters: sessions.counters().clone(),
            former,
            outgoing: Mutex::default(),
            writer: Notify::new(),
            reader: Notify::new(),
            asks_waiting: AtomicI64::new(0),
            timed: TimedAsk::default(),
            traces: Traces::default(),
            observed: sessions.observed().clone(),
            taken: AtomicU64::new(before),
            covered: AtomicU64::new(0),
            awaited: AtomicU64::new(0),
            dismissal: Mutex::default(),
            dismissed: Notify::new(),
            over: Signal::default(),
            held_back: AtomicBool::new(false),
            waits_since: AtomicU64::new(0),
            answers_out: AtomicU64::new(0),
            has_lane: AtomicBool::new(false),
            lane_finished: AtomicBool::new(false),
            requests_open: AtomicU32::new(0),
        }
    }

    /// Returns the client's number, which is the high half of the sender key in its messages. It is the same on all of
    /// the client's connections.
    pub fn number(&self) -> u32 {
        self.arrival.client.number
    }

    /// Returns the client that the session belongs to.
    pub fn client(&self) -> Client {
        self.arrival.client
    }

    /// Returns the connection's serial number on this node.
    pub fn connection(&self) -> u64 {
        self.arrival.connection
    }

    /// Expands the low half of a message number, as stored in a header, to the full number.
    pub fn whole_number(&self, low: u32) -> u64 {
        whole_number(self.near.load(Acquire), low)
    }

    /// Records a received frame. `mark` is the number before its first message.
    pub(crate) fn receive(&self, mark: u64, messages: u32) {
        self.near.store(mark, Release);
        self.messages_in.fetch_add(u64::from(messages), Relaxed);
    }

    /// Returns the timestamp for the client's messages, given this node's time `now`. As far as possible, the timestamp
    /// is later than every answer that the client has received from any node.
    pub fn time(&self, now: Hlc) -> Hlc {
        self.clock.time(now, |heard| {
            if let Some(left_out) = self.counters.lines.clocks.admit(self.address.ip()) {
                tracing::warn!(
                    client = self.client,
                    address = %self.address,
                    left_out,
                    ahead_s = (heard.us() - now.us()) / 1_000_000,
                    "a client reports a timestamp that is ahead of this node's clock: its messages are stamped with \
                     this node's time. Check the clocks of the cluster's machines"
                );
            }
        })
    }

    /// Returns the types for which the client uses a former version.
    pub(crate) fn former(&self) -> &FormerTypes {
        &self.former
    }

    /// Returns whether a message of the client may be a resend: an earlier connection may have carried it, so it may
    /// have been answered.
    pub fn comes_again(&self, number: u64) -> bool {
        number <= self.again
    }

    /// Returns the criteria that identify the current frame's new messages, which no earlier connection has carried.
    pub(crate) fn sends_now(&self) -> NewMessages {
        let near = self.near.load(Acquire);
        let producer = self.is_producer.load(SeqCst).then(|| self.instance());
        NewMessages { client: self.number(), connection: self.connection(), near, after: self.again, producer }
    }

    /// Returns the client's identity as an instance of a producer.
    pub(crate) fn instance(&self) -> Instance {
        let half = self.arrival.client.id.first_chunk().expect("an id has 16 bytes");
        Instance { tenant: self.tenant, client: u64::from_le_bytes(*half) }
    }

    /// Tells the client that this message is not accepted, because its producer is fenced.
    pub(crate) fn report_fenced(&self, tell: &Header) {
        // The message is offered again until the client disconnects.
        if self.outgoing.lock().frames.is_empty() {
            let report = Header::new(Kind::DeadLetter, tell.from(), tell.to(), 0, Hlc(0));
            self.report_refusal(&report.with_code(Code::ProducerFenced as u8));
        }
    }

    /// Tells the client once why this message waits. `text` returns `None` if there is nothing to report yet.
    pub(crate) fn report_delay(&self, message: &Header, code: u8, text: impl FnOnce() -> Option<String>) {
        // The message is offered again and again.
        let sender = message.from().key.0;
        if self.delayed.load(SeqCst) != sender
            && let Some(text) = text()
        {
            self.delayed.store(sender, SeqCst);
            let report = Header::new(Kind::DeadLetter, message.from(), message.to(), text.len(), Hlc(0));
            self.report(&report.with_code(code), text.as_bytes());
        }
    }

    /// Returns the number of the last message that the node has accepted.
    pub fn taken(&self) -> u64 {
        self.taken.load(Acquire)
    }

    /// Records that the current frame is waiting for room, or has been admitted completely.
    pub(crate) fn wait_for_room(&self, waits: bool) {
        match waits {
            true if self.waits_since.load(Relaxed) != 0 => {}
            true => self.waits_since.store(self.opened.elapsed().as_nanos() as u64, Relaxed),
            false => self.waits_since.store(0, Relaxed),
        }
    }

    /// Records that all effects of messages up to this one are durable. Callable from any thread.
    pub fn cover(&self, number: u64) {
        if self.covered.fetch_max(number, SeqCst) < number {
            self.writer.notify_one();
        }
    }

    /// Records that a message is about to be covered although it is not durable. A producer's messages are not covered then.
    pub(crate) fn strand(&self, number: u64) {
        if !self.is_producer.load(SeqCst) {
            self.stranded.fetch_max(number, SeqCst);
        }
    }

    pub(crate) fn covered(&self) -> u64 {
        self.covered.load(SeqCst)
    }

    /// Ends the session because its client has a new connection.
    pub(crate) fn replace(&self) {
        self.close();
        self.dismiss(Fault::new(Close::TooMany, "the client has reconnected on another connection"));
    }

    /// Closes the session's connection, and tells the client why.
    pub(crate) fn dismiss(&self, why: Fault) {
        self.dismissal.lock().get_or_insert(why);
        self.dismissed.notify_one();
    }

    /// Waits until the session's connection must be closed, and returns the reason.
    pub(crate) async fn dismissed(&self) -> Fault {
        loop {
            self.dismissed.notified().await;
            if let Some(why) = self.dismissal.lock().take() {
                return why;
            }
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the holder of the certificate that the connection presents.
    pub(crate) fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns the tenant whose actors the client reaches.
    pub fn tenant(&self) -> Tenant {
        self.tenant
    }

    /// Counts newly accepted `messages` against the tenant's rate quota, and waits if the quota is exceeded.
    pub(crate) async fn pace(&self, messages: u64) {
        if self.tenant != Tenant::DEFAULT && messages > 0 {
            self.tenants.pace(self.tenant, messages).await;
        }
    }

    /// Returns the name that the client gives itself.
    pub fn client_name(&self) -> &str {
        &self.client
    }

    /// Starts timing a newly arrived ask, unless another one is being timed.
    pub(crate) fn time_ask(&self, header: &Header) {
        self.timed.begin(header, self.opened, &self.clock);
    }

    /// Records the arrival of a frame that contains `asks` asks. Its messages are numbered after `mark` and up to
    /// `last`.
    pub(crate) fn asks_came(&self, messages: &[u8], asks: u32, mark: u64, last: u64) {
        if asks > 0 {
            let frame = Frame::new(messages, asks as usize, (mark, last), Instant::now());
            self.outgoing.lock().open.arrive(frame);
        }
    }

    /// Records that the messages of the current frame from this number on have waited for admission until now.
    pub(crate) fn was_held_back(&self, from: u64) {
        self.outgoing.lock().open.hold_back(from, Instant::now());
    }

    /// Offers an answered ask as a candidate for the slowest asks.
    #[cold]
    fn was_slow(&self, answer: &Header, came: Came, now: Instant, trace: Option<u128>) {
        self.observed.slowest.offer(Answered {
            came: came.at,
            took: now - came.at,
            held: came.held,
            stamp: Hlc(answer.hlc),
            actor: came.to,
            answered_by: answer.answered_by(came.to),
            client: self.client.chars().take(CLIENT_CHARS_MAX).collect(),
            failed: answer.is(Kind::Error),
            is_resent: self.comes_again(self.whole_number(session_and_number(answer.to()).1)),
            trace,
        });
    }

    /// Starts tracking a traced message that was admitted with this timestamp.
    pub(crate) fn follow(&self, header: &Header, stamp: Hlc, origin: Origin, came_ns: u64) {
        let mut stamped = *header;
        stamped.hlc = stamp.0;
        let (span, asked) = (stamped.span(), header.is(Kind::Ask));
        let held_ns = match self.waits_since.load(Relaxed) {
            0 => 0,
            since => (self.opened.elapsed().as_nanos() as u64).saturating_sub(since),
        };
        self.observed.tracer.follow_client(span, origin, asked.then_some(came_ns), held_ns);
        if asked {
            self.traces.begin_ask(header, span);
        }
    }

    /// Sends the answer to one of the client's asks. Callable from any thread, and never blocks. If the client is gone,
    /// the answer is counted and dropped.
    pub fn answer(&self, header: Header, payload: &[u8]) {
        self.answers([(header, payload)]);
    }

    /// Sends several answers at once.
    pub fn answers<'a>(&self, answers: impl IntoIterator<Item = (Header, &'a [u8])>) {
        let (sent, first) = {
            let mut outgoing = self.outgoing.lock();
            let (closed, first) = (outgoing.closed, outgoing.frames.is_empty());
            let (mut sent, now, slowest) = (0, Instant::now(), &self.observed.slowest);
            let mut slow_before = now.checked_sub(slowest.floor());
            for (mut header, payload) in answers {
                debug_assert_eq!(session_and_number(header.to()).0, self.number());
                sent += 1;
                self.timed.end(&header, self.opened, &self.observed);
                let trace = self.traces.end_ask(&header, &self.observed.tracer);
                if let Some(came) = outgoing.open.answer(session_and_number(header.to()).1, slow_before) {
                    self.was_slow(&header, came, now, trace);
                    slow_before = now.checked_sub(slowest.floor());
                }
                if closed {
                    bump(&self.counters.answers_dropped);
                } else {
                    // The lap word has meaning only inside the rings.
                    header.lap = 0;
                    match header.reason() {
                        Some(Reason::OverQuota) => self.push_over_quota(&mut outgoing.frames, &header),
                        _ if !self.former.is_empty() || header.version().is_some() => {
                            match self.former.reply(&header, payload) {
                                Some((header, payload)) => outgoing.frames.push(&header, &payload),
                                None => outgoing.frames.push(&header, payload),
                            }
                        }
                        _ => outgoing.frames.push(&header, payload),
                    }
                }
            }
            // Decrement under the lock, so that a task that sees the new count and then takes the buffer finds these
            // answers in it.
            self.asks_waiting.fetch_sub(sent, SeqCst);
            (sent, first && !closed)
        };
        self.answers_out.fetch_add(sent as u64, Relaxed);
        self.counters.answers_out.fetch_add(sent as u64, Relaxed);
        if first {
            self.writer.notify_one();
        }
        // Pairs with `may_read`, which sets the flag before it checks the count again: one of the two sees the other.
        if self.held_back.load(SeqCst) {
            self.reader.notify_one();
        }
    }

    fn report_refusal(&self, report: &Header) {
        self.report(report, &[]);
    }

    fn report(&self, report: &Header, payload: &[u8]) {
        let mut outgoing = self.outgoing.lock();
        if !outgoing.closed {
            outgoing.frames.push(report, payload);
            outgoing.reports += 1;
            self.writer.notify_one();
        }
    }

    /// Adds an explanation to a device's over-quota refusal, which carries only the reason code, and sends it to the
    /// client.
    #[cold]
    fn push_over_quota(&self, frames: &mut FrameBuffer, header: &Header) {
        let text = self.tenants.over_quota(self.tenant);
        let text = &text.as_bytes()[..text.len().min(self.payload_bytes_max)];
        let told = Header::new(Kind::Error, header.to(), header.from(), text.len(), Hlc(header.hlc));
        frames.push(&told.with_reason(Reason::OverQuota), text);
    }

    /// Counts asks before the dispatchers see them, so that no answer can come first.
    pub(crate) fn expect_answers(&self, asks: u32) {
        self.asks_waiting.fetch_add(i64::from(asks), SeqCst);
    }

    /// Reverts [`Session::expect_answers`] for asks that do not reach the dispatchers after all.
    pub(crate) fn expect_fewer(&self, asks: u32) {
        self.asks_waiting.fetch_sub(i64::from(asks), SeqCst);
    }

    /// Waits until the lane may be read: few enough asks are pending, and the client reads its answers.
    pub(crate) async fn may_read(&self) {
        if self.has_room() {
            return;
        }
        bump(&self.counters.held_back_asks);
        self.held_back.store(true, SeqCst);
        while !self.has_room() {
            self.reader.notified().await;
        }
        self.held_back.store(false, SeqCst);
    }

    fn has_room(&self) -> bool {
        self.asks_waiting.load(SeqCst) < self.asks_max && !self.is_behind_with_answers()
    }

    /// Returns whether so many answers wait for the client to read them that no more should be made.
    pub(crate) fn is_behind_with_answers(&self) -> bool {
        self.outgoing.lock().frames.len() >= ANSWER_BYTES_MAX
    }

    /// Swaps the buffer of outgoing frames for an empty one.
    pub(crate) fn swap_outgoing(&self, buffer: &mut FrameBuffer) {
        let mut outgoing = self.outgoing.lock();
        std::mem::swap(&mut outgoing.frames, buffer);
        outgoing.reports = 0;
    }

    pub(crate) fn no_ask_waits(&self) -> bool {
        self.asks_waiting.load(SeqCst) <= 0
    }

    /// Returns the number of the session's unanswered asks.
    pub(crate) fn asks_waiting(&self) -> usize {
        self.asks_waiting.load(SeqCst).max(0) as usize
    }

    /// Claims the session's only lane. Returns whether this is the first one.
    pub(crate) fn take_lane(&self) -> bool {
        !self.has_lane.swap(true, SeqCst)
    }

    /// Returns whether a drain need not wait for this session.
    fn is_finished(&self) -> bool {
        let lane = self.lane_finished.load(Acquire) || !self.has_lane.load(SeqCst);
        lane && self.requests_open.load(Acquire) == 0
    }

    /// Counts a request as open for as long as the guard lives, and notifies `progress` when it ends.
    pub(crate) fn open_request<'a>(&'a self, progress: &'a Notify) -> impl Drop + 'a {
        struct Open<'a>(&'a Session, &'a Notify);
        impl Drop for Open<'_> {
            fn drop(&mut self) {
                self.0.requests_open.fetch_sub(1, Release);
                self.1.notify_one();
            }
        }
        self.requests_open.fetch_add(1, Release);
        Open(self, progress)
    }

    /// Stops the session's lane, and drops every answer from now on. Returns the number of asks that were still
    /// unanswered.
    pub(crate) fn close(&self) -> u64 {
        self.over.set();
        let dropped = {
            let mut outgoing = self.outgoing.lock();
            outgoing.closed = true;
            std::mem::take(&mut outgoing.frames).messages() - std::mem::take(&mut outgoing.reports)
        };
        self.counters.answers_dropped.fetch_add(dropped, Relaxed);
        self.asks_waiting.load(SeqCst).max(0) as u64
    }

    fn status(&self) -> SessionStatus {
        SessionStatus {
            number: self.number(),
            address: self.address.to_string(),
            client: self.client.clone(),
            uptime_ms: self.opened.elapsed().as_millis() as u64,
            messages_in: self.messages_in.load(Relaxed),
            answers_out: self.answers_out.load(Relaxed),
            asks_waiting: self.asks_waiting.load(Relaxed).max(0) as u32,
            held_back: self.held_back.load(Relaxed),
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("number", &self.number())
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
