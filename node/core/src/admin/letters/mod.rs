//! Lists, resends and drops the dead letters of a node: the durable ones in its devices, and the others in its store.

mod failures;
mod layout;
mod removal;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::Reason;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::jobs::Jobs;
use ringhold_storage::dead_letters::{self, DeadLetter, Filter, Listed, Removal};
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::{self, Code, DeadLetters, Detail, Failed, LetterFilter, LetterStrike};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::device::Device;
use crate::messaging::{Router, SETTLE_INTERVAL};
pub(super) use layout::adapt;

/// How long a list waits for letters that are being committed.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the disk may take to answer.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// How many requests for dead letters may wait for the disk at a time.
const READERS_MAX: usize = 4;
/// The most bytes of messages in a listing, or in a request to another node.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// How many letters are read at once, to be sent again or searched.
const RETRIED_AT_ONCE: usize = 256;

/// The dead letters of this node.
pub(super) struct Letters {
    router: Arc<Router>,
    jobs: Arc<dyn Jobs>,
    /// Held while dead letters are sent again or dropped, so that none is sent twice.
    handling: tokio::sync::Mutex<()>,
    reading: Arc<Semaphore>,
    started_us: u64,
}

/// Where a letter is kept.
enum Place {
    Store,
    Device(Arc<Device>),
}

/// The letters that match a filter, newest first.
struct Found {
    /// The numbers and places of all of them.
    places: Vec<(u64, Place)>,
    letters: Vec<(u64, DeadLetter)>,
}

impl Letters {
    pub fn new(router: Arc<Router>, jobs: Arc<dyn Jobs>) -> Letters {
        let started_us = router.network.wall_us();
        Letters {
            router,
            jobs,
            handling: Default::default(),
            reading: Arc::new(Semaphore::new(READERS_MAX)),
            started_us,
        }
    }

    pub(super) async fn list(&self, filter: LetterFilter, limit: u32) -> Result<DeadLetters, Failed> {
        self.until_committed().await;
        let Found { places, letters } = self.find(self.filter(filter)?, limit.min(wire::LETTERS_MAX) as usize).await?;
        let mut bytes = 0;
        let letters = letters.into_iter().map(|letter| self.to_wire(letter)).take_while(|letter| {
            bytes += letter.payload.len();
            bytes <= PAGE_BYTES_MAX
        });
        Ok(DeadLetters {
            matching: places.len() as u64,
            newest: places.first().map(|(number, _)| *number),
            letters: letters.collect(),
        })
    }

    /// Returns the encoded details of the letters with these numbers.
    pub(super) async fn details(&self, numbers: Vec<u64>, tenant: Option<u8>) -> Result<BTreeMap<u64, String>, Failed> {
        let filter = self.filter(LetterFilter { numbers: Some(numbers), tenant, ..LetterFilter::default() })?;
        let found = self.find(filter, wire::LETTERS_MAX as usize).await?;
        Ok(found.letters.into_iter().map(|(number, letter)| (number, letter.detail)).collect())
    }

    /// Waits briefly for the durable letters that are not committed yet. Their senders may already know of the failures.
    async fn until_committed(&self) {
        let deadline = Instant::now() + COMMIT_WAIT_MAX;
        for device in self.router.routes.present() {
            // The checkpoint in progress may precede the letters.
            let mut commits_left = 2;
            let mut epoch = device.dispatcher.lock().journal.epoch();
            while commits_left > 0 && device.hurry_for_letters(&device.dispatcher.lock()) && Instant::now() < deadline {
                sleep(SETTLE_INTERVAL).await;
                let before = std::mem::replace(&mut epoch, device.dispatcher.lock().journal.epoch());
                commits_left -= u32::from(epoch != before);
            }
        }
    }

    /// Finds the matching letters of the store and of all devices, and reads the newest `limit` of them.
    async fn find(&self, mut filter: Filter, limit: usize) -> Result<Found, Failed> {
        for device in self.router.routes.present() {
            self.router.letters.publish(device);
        }
        // The places are searched one after the other. Leave out later letters, so that none is missing below the newest number.
        let last = self.router.letters.store().take_numbers(0, 0).saturating_sub(1);
        filter.newest = Some(filter.newest.map_or(last, |newest| newest.min(last)));
        let Listed { numbers, mut letters } = self.read(filter.clone(), limit).await?;
        let mut places: Vec<(u64, Place)> = numbers.into_iter().map(|number| (number, Place::Store)).collect();
        for device in self.router.routes.present() {
            let mut numbers = device.dispatcher.lock().letters().find(&filter);
            if let Some(takes) = &filter.content {
                // The lock is held for one letter at a time.
                let read = |number| device.dispatcher.lock().letters().get(number);
                numbers.retain(|number| read(*number).is_some_and(|letter| takes(&letter)));
            }
            places.extend(numbers.into_iter().map(|number| (number, Place::Device(device.clone()))));
        }
        places.sort_by_key(|(number, _)| Reverse(*number));
        for (number, place) in places.iter().take(limit) {
            if let Place::Device(device) = place {
                letters.extend(device.dispatcher.lock().letters().get(*number).map(|letter| (*number, letter)));
            }
        }
        letters.sort_by_key(|(number, _)| Reverse(*number));
        letters.truncate(limit);
        Ok(Found { places, letters })
    }

    /// Drops the letters to and from the actors of the tenants with these numbers from the store. Returns how many there were.
    /// The devices delete their own.
    pub(super) async fn remove_of_tenants(&self, tenants: &[u8]) -> Result<u64, Failed> {
        let _one = self.handling.lock().await;
        let is_theirs = |actor: ActorId| {
            self.router.registry.tenant_of(actor.type_id).is_some_and(|tenant| tenants.contains(&tenant.0))
        };
        let mut done = 0;
        for numbers in self.read(Filter::default(), 0).await?.numbers.chunks(RETRIED_AT_ONCE) {
            let filter = Filter { numbers: Some(numbers.iter().copied().collect()), ..Filter::default() };
            let mut letters = self.read(filter, numbers.len()).await?.letters;
            letters.retain(|(_, letter)| is_theirs(letter.header.to()) || is_theirs(letter.header.from()));
            let theirs = letters.into_iter().map(|(number, _)| number).collect();
            done += self.router.letters.store().remove(&theirs, Removal::Dropped);
        }
        Ok(done)
    }

    fn to_wire(&self, (number, letter): (u64, DeadLetter)) -> wire::DeadLetter {
        let (to, from) = (letter.header.to(), letter.header.from());
        let payload = layout::listed(&letter, &self.router.registry);
        let mut tenants = [to, from].into_iter().filter_map(|id| self.router.catalog.tenant_of(id.type_id));
        let strike = |s: dead_letters::Strike| LetterStrike { at_us: s.at_us, term: s.term, how: s.how };
        wire::DeadLetter {
            number,
            at_us: letter.at_us,
            device: letter.device,
            history: letter.history.into_iter().map(strike).collect(),
            hlc: Hlc(letter.header.hlc),
            reason: letter.reason as u8,
            to_type: self.router.registry.plain(to.type_id),
            to_key: to.key.into(),
            to_form: letter.header.form(),
            tenant: tenants.clone().find(|tenant| tenant != DEFAULT_TENANT).or_else(|| tenants.next()),
            from_type: self.router.registry.plain(from.type_id),
            from_key: from.key.into(),
            payload,
        }
    }

    /// Searches the store.
    async fn read(&self, filter: Filter, limit: usize) -> Result<Listed, Failed> {
        self.on_store(move |store| store.list(&filter, limit)).await
    }

    /// Runs a job on the store that may wait for the disk.
    async fn on_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn dead_letters::DeadLetters) -> Result<T, dead_letters::Error> + Send + 'static,
    ) -> Result<T, Failed> {
        let late = || {
            let waited = DISK_TIMEOUT.as_secs();
            let text = format!("the disk of the dead letters did not answer within {waited} s: see `ringhold health`");
            Failed::new(Code::Storage, text)
        };
        // Held until the disk has answered, however long that takes: a disk that hangs must not tie up one thread per
        // request.
        let reading = timeout(DISK_TIMEOUT, self.reading.clone().acquire_owned()).await.map_err(|_| late())?;
        let store = self.router.letters.store().clone();
        let result = Arc::new(Mutex::new(None));
        let to = result.clone();
        let job = self.jobs.run(Box::new(move || {
            *to.lock() = Some(job(&*store));
            drop(reading);
        }));
        timeout(DISK_TIMEOUT, job).await.map_err(|_| late())?;
        let result = result.lock().take().expect("the job was done");
        result.map_err(|e| Failed::new(Code::Storage, e.to_string()))
    }

    fn filter(&self, filter: LetterFilter) -> Result<Filter, Failed> {
        let unknown = |number| Failed::new(Code::InvalidRequest, format!("reason {number} is unknown here"));
        let to_ids = filter.tenant.and_then(|tenant| self.router.catalog.own_ids(Tenant(tenant)));
        // A message from another tenant's actor to a shared one belongs to that tenant.
        let checks_sender = to_ids.is_some() && filter.tenant == Some(0) && self.router.catalog.has_shared_types();
        let (registry, cause) = (self.router.registry.clone(), filter.cause);
        let reads_content = checks_sender || cause.is_some();
        let content = move |letter: &DeadLetter| {
            (!checks_sender || registry.tenant_of(letter.header.from().type_id).unwrap_or_default() == Tenant::DEFAULT)
                && cause.as_ref().is_none_or(|words| Detail::parse(&letter.detail).has_cause(words))
        };
        Ok(Filter {
            content: reads_content.then(|| Arc::new(content) as _),
            numbers: filter.numbers.map(|numbers| numbers.into_iter().collect()),
            newest: filter.newest,
            to_type: filter.to_type,
            to_ids,
            reason: filter.reason.map(|number| Reason::from_u8(number).ok_or_else(|| unknown(number))).transpose()?,
        })
    }
}
