//! All sessions of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{self, Header, Kind, Reason};
use ringhold_cluster::fault::Fault;
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::frame::session_and_number;
use ringhold_wire::tls::Principal;
use ringhold_wire::wire::{BroadcastFailures, Close, SessionStatus};
use tokio::time::Instant;

use super::refusals::RecentRefusals;
use super::{REVOKED, Session};
use crate::messaging::clients::{Client, Clients, Gone};
use crate::messaging::observed::Observed;
use crate::messaging::tenants::Tenants;

/// The minimum interval between scans for clients that have been disconnected for too long.
const EXPIRY_INTERVAL_US: u64 = 1_000_000;

/// All sessions of a node by number, through which answers find their clients.
#[derive(Default)]
pub struct Sessions {
    by_number: RwLock<BTreeMap<u32, Arc<Session>>>,
    /// The numbers of the sessions that may have messages that are not durable yet. Locked before `by_number`.
    uncovered: Mutex<BTreeSet<u32>>,
    pub(crate) clients: Mutex<Clients>,
    /// The steady time before which [`Sessions::forget_old`] does nothing.
    next_expiry_us: AtomicU64,
    counters: Arc<Counters>,
    observed: Arc<Observed>,
    tenants: Arc<Tenants>,
    refusals: Mutex<RecentRefusals>,
    /// The certificates that clients must not accept from a node.
    pub(crate) revoked_nodes: tokio::sync::watch::Sender<Vec<Vec<u8>>>,
}

impl Sessions {
    /// Returns the measurements of client messages.
    pub fn observed(&self) -> &Arc<Observed> {
        &self.observed
    }

    /// Returns the tenants' quotas and usage.
    pub fn tenants(&self) -> &Arc<Tenants> {
        &self.tenants
    }

    pub fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    pub fn get(&self, number: u32) -> Option<Arc<Session>> {
        self.by_number.read().get(&number).cloned()
    }

    pub fn len(&self) -> usize {
        self.by_number.read().len()
    }

    /// Returns the number of operator sessions.
    pub fn admins(&self) -> usize {
        self.by_number.read().values().filter(|session| session.admin).count()
    }

    pub fn is_empty(&self) -> bool {
        self.by_number.read().is_empty()
    }

    /// Sends an answer to the session that its receiver names.
    pub fn answer(&self, header: Header, payload: &[u8]) {
        match self.get(session_and_number(header.to()).0) {
            Some(session) => session.answer(header, payload),
            None => bump(&self.counters.answers_dropped),
        }
    }

    /// Sends a batch of answers, each to the session that its receiver names. Each run of answers to the same session
    /// costs one look-up and one lock.
    pub fn deliver(&self, batch: &[u8]) {
        let mut rest = batch;
        while let Some((header, _, _)) = message::split_first(rest) {
            let number = session_and_number(header.to()).0;
            let run = std::iter::from_fn(|| {
                let (header, payload, after) = message::split_first(rest)?;
                (session_and_number(header.to()).0 == number).then(|| {
                    rest = after;
                    (header, payload)
                })
            });
            match self.get(number) {
                Some(session) => session.answers(run),
                None => {
                    self.counters.answers_dropped.fetch_add(run.count() as u64, Relaxed);
                }
            }
        }
    }

    /// Reports to a client that its tell has become a dead letter.
    pub(crate) fn report_refusal(&self, tell: &Header, reason: Reason) {
        let report = Header::new(Kind::DeadLetter, tell.from(), tell.to(), 0, Hlc(0)).with_reason(reason);
        // Recorded first: a session that begins meanwhile is either found below, or finds the record.
        self.refusals.lock().push(Instant::now(), report);
        if let Some(session) = self.get(session_and_number(report.to()).0) {
            session.report_refusal(&report);
        }
    }

    /// Returns the recent failures of a client's broadcast, which began with the message `first`.
    pub(crate) fn broadcast_failures(&self, session: &Session, first: u64, age_ms: u64) -> Option<BroadcastFailures> {
        self.refusals.lock().of_broadcast(Instant::now(), session.number(), first, Duration::from_millis(age_ms))
    }

    /// Sends a client's recent reports to its new session.
    pub(crate) fn repeat_refusals(&self, session: &Session) {
        self.refusals.lock().of(Instant::now(), session.number()).for_each(|report| session.report_refusal(report));
    }

    pub fn status(&self) -> Vec<SessionStatus> {
        self.by_number.read().values().map(|s| s.status()).collect()
    }

    /// Returns every session.
    pub fn all(&self) -> Vec<Arc<Session>> {
        self.by_number.read().values().cloned().collect()
    }

    /// Records that a session may have messages that are not durable yet. Call it after raising [`Session::taken`], and
    /// before asking the dispatchers how much is durable: a concurrent commit then either finds the session, or is seen by
    /// the caller.
    pub(crate) fn mark_uncovered(&self, number: u32) {
        self.uncovered.lock().insert(number);
    }

    /// Returns the sessions with messages that are not known to be durable, each with the number of its last accepted
    /// message. Idle sessions are not visited.
    pub(crate) fn uncovered(&self) -> Vec<(u64, Arc<Session>)> {
        let mut found = Vec::new();
        self.uncovered.lock().retain(|number| {
            let Some(session) = self.get(*number) else { return false };
            let taken = session.taken();
            let is_uncovered = session.covered() < taken;
            if is_uncovered {
                found.push((taken, session));
            }
            is_uncovered
        });
        found
    }

    /// Adds a session, and returns the previous one of the same client.
    pub(crate) fn insert(&self, session: Arc<Session>) -> Option<Arc<Session>> {
        let number = session.number();
        let previous = self.by_number.write().insert(number, session);
        // A client that reconnects starts with the messages that were accepted on its earlier connections.
        self.mark_uncovered(number);
        previous
    }

    /// Removes a session, unless a newer one has replaced it.
    pub(crate) fn remove(&self, session: &Arc<Session>) {
        let mut uncovered = self.uncovered.lock();
        let mut sessions = self.by_number.write();
        if sessions.get(&session.number()).is_some_and(|present| Arc::ptr_eq(present, session)) {
            sessions.remove(&session.number());
            uncovered.remove(&session.number());
        }
    }

    /// Adds the clients known to a device that starts here.
    pub fn remember(&self, clients: impl Iterator<Item = Client>, forgotten: u64, now_us: u64) {
        self.clients.lock().remember(clients, forgotten, now_us);
    }

    /// Forgets clients that have been disconnected for too long. This visits every known client, so it runs at most
    /// once a second.
    pub fn forget_old(&self, now_us: u64) -> Vec<Gone> {
        if now_us < self.next_expiry_us.load(Relaxed) {
            return Vec::new();
        }
        self.next_expiry_us.store(now_us.saturating_add(EXPIRY_INTERVAL_US), Relaxed);
        self.clients.lock().forget_old(now_us)
    }

    /// Tells all present and future clients which certificates they must not accept from a node.
    pub fn announce_revoked(&self, serials: Vec<Vec<u8>>) {
        if *self.revoked_nodes.borrow() != serials {
            self.revoked_nodes.send_replace(serials);
        }
    }

    /// Closes the sessions of clients whose certificate was revoked, or now maps to a different tenant. A client may
    /// already have a new certificate, which it presents with its next hello.
    pub fn end_changed(
        &self,
        is_revoked: impl Fn(&[u8]) -> bool,
        tenant_of: impl Fn(&Principal) -> Result<u8, String>,
    ) {
        for session in &self.all() {
            if is_revoked(&session.principal.serial) {
                session.dismiss(Fault::new(Close::Again, REVOKED));
            } else if tenant_of(&session.principal) != Ok(session.tenant.0) {
                session.dismiss(Fault::new(Close::Again, super::RIGHTS_CHANGED));
            }
        }
    }

    pub(crate) fn wake_writers(&self) {
        for session in self.by_number.read().values() {
            session.writer.notify_one();
        }
    }

    pub(crate) fn all_finished(&self) -> bool {
        self.by_number.read().values().all(|s| s.is_finished())
    }
}
