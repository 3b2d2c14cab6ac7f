//! Stores the messages that could not be delivered, and numbers the durable dead letters that the devices store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use ringhold_actor::id::TypeId;
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::State;
use ringhold_storage::dead_letters::{self, DeadLetter, DeadLetters, Removal};
use ringhold_wire::network::Network;

use super::Router;
use super::clients::CLIENT_KEPT;
use crate::device::Device;
use crate::device::dispatcher::{Dispatcher, Undelivered};
use crate::device::letters::Origin;

/// Turns undelivered tells into dead letters. Each is either stored or counted as lost.
pub(crate) struct DeadLetterSink {
    store: Arc<dyn DeadLetters>,
    /// Identifies the store in the records of the durable letters that it has numbered.
    id: u64,
    lost: AtomicU64,
    /// The letters that have entered the store since the node started, which it may have evicted.
    tallies: Mutex<BTreeMap<Source, Tally>>,
    /// The letters of the store whose messages a device has admitted again, by the device's index and then by number. Each stays
    /// until its barrier is durable.
    resent: Mutex<BTreeMap<u16, BTreeMap<u64, u64>>>,
    registry: Arc<Registry>,
    /// The types whose actors are shared by all tenants.
    shared_types: Arc<[TypeId]>,
    network: Arc<dyn Network>,
}

/// The senders that share a [`Tally`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Client(u32),
    Actors(Tenant),
}

/// The letters of one [`Source`] that have entered the store.
#[derive(Clone)]
pub(crate) struct Tally {
    /// The time of the first letter.
    pub began_us: u64,
    pub count: u64,
    pub newest: DeadLetter,
    /// How many letters the store had evicted or lost before the newest.
    pub displaced_before: u64,
}

impl DeadLetterSink {
    pub fn new(
        store: Arc<dyn DeadLetters>,
        id: u64,
        registry: Arc<Registry>,
        shared_types: Arc<[TypeId]>,
        network: Arc<dyn Network>,
    ) -> DeadLetterSink {
        let lost = AtomicU64::new(0);
        let (tallies, resent) = Default::default();
        DeadLetterSink { store, id, lost, tallies, resent, registry, shared_types, network }
    }

    /// Takes over the durable letters that the devices have restored. Call it before any other letter takes a number.
    pub fn begin(&self, devices: &[Arc<Device>], state: &State) {
        for device in devices {
            self.store.take_numbers(0, device.dispatcher.lock().letters().unused_number(self.id));
        }
        for device in devices {
            self.maintain(device, state);
        }
    }

    /// Applies the cluster's settings to a device's durable letters, and publishes them. Call it before the device's first host starts.
    pub fn maintain(&self, device: &Device, state: &State) {
        device.dispatcher.lock().allow_durable_letters(state.settings.dead_letter_bytes, &self.shared_types);
        self.publish(device);
    }

    /// Numbers the device's new durable letters, so that they can be listed. Removes the retried letters whose messages it has
    /// committed.
    pub fn publish(&self, device: &Device) {
        let mut dispatcher = device.dispatcher.lock();
        dispatcher.letters().publish(self.id, &*self.store);
        if let Some(resent) = self.resent.lock().get_mut(&device.index).filter(|resent| !resent.is_empty()) {
            let durable = resent.extract_if(.., |_, barrier| dispatcher.letters().is_durable(*barrier));
            self.store.remove(&durable.map(|(number, _)| number).collect(), Removal::Retried);
        }
    }

    /// Removes a letter from the store once its message, which this device has just admitted, is durable.
    pub fn remove_when_durable(&self, number: u64, device: &Device, dispatcher: &mut Dispatcher) {
        if device.checkpointing.is_on() {
            self.resent.lock().entry(device.index).or_default().insert(number, dispatcher.letters().barrier());
        } else {
            self.store.remove(&[number].into(), Removal::Retried);
        }
    }

    /// Returns the letters whose messages are admitted but not committed yet, each with the index of its device.
    pub fn resent(&self) -> BTreeMap<u64, u16> {
        let resent = self.resent.lock();
        resent.iter().flat_map(|(device, numbers)| numbers.keys().map(|number| (*number, *device))).collect()
    }

    pub fn tally(&self, source: Source) -> Option<Tally> {
        self.tallies.lock().get(&source).cloned()
    }

    /// Returns how many letters the store has evicted or lost.
    pub fn displaced(&self) -> u64 {
        self.store.totals().evicted + self.lost()
    }

    /// Returns whether all tenants share the actors of a type.
    pub fn is_shared(&self, of: TypeId) -> bool {
        self.shared_types.contains(&of)
    }

    pub fn shared_types(&self) -> &[TypeId] {
        &self.shared_types
    }

    fn count(&self, letters: &[DeadLetter]) {
        let source = |letter: &DeadLetter| {
            let Origin { client, tenant, .. } = Origin::of(letter, &self.registry);
            client.map_or(Source::Actors(tenant), Source::Client)
        };
        let displaced_before = self.displaced();
        let mut tallies = self.tallies.lock();
        for run in letters.chunk_by(|one, next| source(one) == source(next)) {
            let newest = run.last().expect("a run is not empty").clone();
            let before = tallies.get(&source(&newest));
            let began_us = before.map_or(newest.at_us, |before| before.began_us);
            let count = before.map_or(0, |before| before.count) + run.len() as u64;
            tallies.insert(source(&newest), Tally { began_us, count, newest, displaced_before });
        }
    }

    /// Returns the store, to read or remove dead letters.
    pub fn store(&self) -> &Arc<dyn DeadLetters> {
        &self.store
    }

    /// Returns how many dead letters the store has refused.
    pub fn lost(&self) -> u64 {
        self.lost.load(SeqCst)
    }

    /// Stores a device's dead letters. If the write fails they are only counted, because that failure must not stop
    /// anything else.
    pub fn append(&self, device: &str, letters: Vec<Undelivered>) {
        if letters.is_empty() {
            return;
        }
        let at_us = self.network.wall_us();
        let letters: Vec<_> = letters.into_iter().map(|letter| letter.dated(device, at_us, &self.registry)).collect();
        self.count(&letters);
        if let Err(e) = self.store.append(&letters) {
            let lost = match &e {
                dead_letters::Error::NoRoom { lost, .. } => *lost,
                _ => letters.len() as u64,
            };
            let before = self.lost.fetch_add(lost, SeqCst);
            // Log only each time the count doubles: there may be many.
            if before == 0 || (before + lost).ilog2() > before.ilog2() {
                tracing::error!(lost = before + lost, "cannot store dead letters, so they are only counted: {e}");
            }
        }
    }
}

impl Router {
    /// Maintains the durable letters of all devices.
    pub(crate) fn maintain_letters(&self, state: &State) {
        for device in self.routes.present() {
            self.letters.maintain(device, state);
        }
        let forgotten_us = self.network.wall_us().saturating_sub(CLIENT_KEPT.as_micros() as u64);
        self.letters.tallies.lock().retain(|source, tally| match source {
            Source::Client(client) => tally.newest.at_us > forgotten_us || self.sessions.get(*client).is_some(),
            Source::Actors(_) => true,
        });
    }

    /// Returns the number of dead letters that the node keeps now.
    pub(crate) fn letters_kept(&self) -> u64 {
        let durable: u64 = self.routes.present().map(|device| device.dispatcher.lock().letters().count()).sum();
        durable + self.letters.store.count()
    }
}
