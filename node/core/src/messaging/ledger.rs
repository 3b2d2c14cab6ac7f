//! The per-client records in a node's dispatchers: each client's connection, its asks, and which of its messages are
//! durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use parking_lot::{Mutex, MutexGuard};

use super::clients::{Client, Gone, Remembered};
use super::ingress::{self, ClientLedger};
use super::routes::Routes;
use super::session::{Session, Sessions};
use crate::device::Device;
use crate::device::dispatcher::{AskState, Dispatcher};
use crate::device::table::TableFull;

/// A combined view of the client records in all of a node's dispatchers.
///
/// Each pending ask is answered exactly once: by the device that knows it, or as lost once no device can know it.
pub(crate) struct DispatcherLedger {
    routes: Arc<Routes>,
    sessions: Arc<Sessions>,
    /// Asks that no device here knows, while another device that may know them is starting. Locked before any dispatcher.
    unresolved: Mutex<Vec<UnresolvedAsks>>,
}

/// The asks of a client that its session still has to answer.
struct UnresolvedAsks {
    session: Arc<Session>,
    asks: BTreeSet<u64>,
}

impl DispatcherLedger {
    pub fn new(routes: Arc<Routes>, sessions: Arc<Sessions>) -> DispatcherLedger {
        DispatcherLedger { routes, sessions, unresolved: Mutex::default() }
    }

    /// Resends the answers to a client's earlier asks. Asks that are still pending are answered when they complete.
    /// `first` is at most the number of the first message that has yet to arrive on the session's connection.
    pub fn resend_answers(&self, session: &Arc<Session>, first: u64, mut asks: BTreeSet<u64>) {
        // Lock this before the dispatchers: a device that starts meanwhile then finds the asks that no device here knows.
        let mut unresolved = self.unresolved.lock();
        let begins = self.routes.is_starting_devices();
        // Lock all dispatchers, in order. An ask whose shard is moving is then seen at one of its two devices, and is
        // answered now or later.
        let mut dispatchers: Vec<MutexGuard<'_, Dispatcher>> =
            self.routes.devices().iter().map(|device| device.dispatcher.lock()).collect();
        for dispatcher in &mut dispatchers {
            dispatcher.clients().attach(session.number(), first);
            find_asks(dispatcher, session, &mut asks);
        }
        match begins && !asks.is_empty() {
            true => unresolved.push(UnresolvedAsks { session: session.clone(), asks }),
            false => asks.into_iter().for_each(|number| session.answer(ingress::lost(session, number), &[])),
        }
    }

    /// Fails the asks that no device here knows, once no other device is starting.
    pub fn fail_unresolved(&self) {
        let mut unresolved = self.unresolved.lock();
        if self.routes.is_starting_devices() {
            return;
        }
        for UnresolvedAsks { session, asks } in unresolved.drain(..) {
            asks.into_iter().for_each(|number| session.answer(ingress::lost(&session, number), &[]));
        }
    }

    /// Tells the clients with outstanding messages how many of them are durable. Locks each device only once.
    pub fn cover_sessions(&self) {
        // Read this first, because messages accepted from here on are not checked.
        let mut waiting = self.sessions.uncovered();
        if waiting.is_empty() {
            return;
        }
        for device in self.routes.devices() {
            let dispatcher = device.dispatcher.lock();
            for (covered, session) in &mut waiting {
                let uncovered = dispatcher.uncovered(session.number(), || session.is_producer.load(SeqCst));
                if let Some(last) = dispatcher.stranded(session.number()) {
                    session.strand(last);
                }
                *covered = uncovered.map_or(*covered, |first| (first - 1).min(*covered));
            }
        }
        waiting.into_iter().for_each(|(covered, session)| session.cover(covered));
    }

    /// Returns the clients that the checkpoints recorded before the node started, and forgets each client that any
    /// device has forgotten.
    pub fn remembered(&self) -> Remembered {
        let mut remembered = Remembered::default();
        let mut clients: BTreeMap<u32, Client> = BTreeMap::new();
        for device in self.routes.devices() {
            let mut dispatcher = device.dispatcher.lock();
            remembered.forgotten = remembered.forgotten.max(dispatcher.clients().forgotten());
            remembered.reserved.extend(dispatcher.awaited());
            for client in dispatcher.clients().clients() {
                let known = clients.entry(client.number).or_insert(client);
                known.seen_us = known.seen_us.max(client.seen_us);
            }
        }
        // A client that one device has forgotten is forgotten by the node.
        let forgot = |dispatcher: &mut Dispatcher, client: &Client| {
            client.born <= dispatcher.clients().forgotten()
                && !dispatcher.clients().clients().any(|known| known.number == client.number)
        };
        for client in clients.into_values() {
            let forgotten = self.routes.devices().iter().any(|device| forgot(&mut device.dispatcher.lock(), &client));
            match forgotten {
                true => self.forget(Gone { number: client.number, for_good: false }),
                false => remembered.clients.push(client),
            }
        }
        remembered
    }

    /// Adds a device to the node's table, attaches the connected clients to it, and looks up the unresolved asks there.
    pub fn add_device(&self, device: &Arc<Device>) -> Result<(), TableFull> {
        // A client that connects meanwhile waits for the dispatcher, and is attached to it either way.
        let mut unresolved = self.unresolved.lock();
        let mut dispatcher = device.dispatcher.lock();
        self.routes.devices().add(device.clone())?;
        for session in self.sessions.all() {
            dispatcher.clients().detach(session.client(), session.connection());
            dispatcher.clients().attach(session.number(), session.taken() + 1);
            let mine = |of: &&mut UnresolvedAsks| Arc::ptr_eq(&of.session, &session);
            unresolved.iter_mut().filter(mine).for_each(|of| find_asks(&mut dispatcher, &session, &mut of.asks));
        }
        dispatcher.clients().begin_here(&self.routes.shards().owned_by(device.index));
        Ok(())
    }
}

impl ClientLedger for DispatcherLedger {
    fn detach(&self, client: Client, connection: u64) {
        self.routes.devices().iter().for_each(|device| device.dispatcher.lock().clients().detach(client, connection));
    }

    fn attach(&self, session: &Arc<Session>, first: u64, waiting: &mut dyn Iterator<Item = u64>) {
        self.resend_answers(session, first, waiting.collect());
    }

    fn kept_asks(&self, client: u32) -> usize {
        self.routes.devices().iter().map(|device| device.dispatcher.lock().kept_asks(client)).sum()
    }

    fn release(&self, client: u32, number: u64) {
        self.routes.devices().iter().for_each(|device| device.dispatcher.lock().clients().release(client, number));
    }

    fn covered(&self, client: u32, taken: u64) -> u64 {
        let is_producer = || self.sessions.get(client).is_some_and(|session| session.is_producer.load(SeqCst));
        let devices = self.routes.devices().iter();
        let uncovered = devices.filter_map(|device| {
            let dispatcher = device.dispatcher.lock();
            if let Some(last) = dispatcher.stranded(client)
                && let Some(session) = self.sessions.get(client)
            {
                session.strand(last);
            }
            dispatcher.uncovered(client, is_producer)
        });
        uncovered.min().map_or(taken, |first| taken.min(first - 1))
    }

    fn hurry(&self) {
        self.routes.devices().iter().for_each(|device| device.checkpointing.hurry());
    }

    fn forget(&self, gone: Gone) {
        self.routes
            .devices()
            .iter()
            .for_each(|device| device.dispatcher.lock().clients().forget(gone.number, gone.for_good));
    }
}

/// Looks up a client's asks at a device. Sends the answers that the device has, and registers the client for those
/// still pending. Asks that the device does not know stay in `asks`.
fn find_asks(dispatcher: &mut Dispatcher, session: &Session, asks: &mut BTreeSet<u64>) {
    asks.retain(|number| match dispatcher.known(session.number(), *number) {
        AskState::Waits => {
            dispatcher.clients().wait_for(session.number(), *number);
            false
        }
        AskState::Answered(answer, payload) => {
            session.answer(answer, &payload);
            false
        }
        AskState::Nothing => true,
    });
}
