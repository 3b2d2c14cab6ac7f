//! Retries and drops dead letters, and waits until that is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_cluster::peers::lane::Envelope;
use ringhold_storage::dead_letters::{DeadLetter, Filter, Removal};
use ringhold_wire::frame::client_id;
use ringhold_wire::wire::{Code, Failed, LetterFilter, LettersDone};
use tokio::time::{Instant, sleep};

use super::{DISK_TIMEOUT, Letters, Place, RETRIED_AT_ONCE, from_wire, layout};
use crate::device::Device;
use crate::device::dispatcher::Admitted;
use crate::messaging::shed_policy::Level;
use crate::messaging::{OWN_SESSION, SETTLE_INTERVAL};

/// The longest that sending letters again may take.
const RETRY_LIMIT_MAX: Duration = Duration::from_secs(3_600);

/// The progress of one request.
#[derive(Default)]
struct Progress {
    done: u64,
    /// The letters that stay, by the reason why.
    left: BTreeMap<Reason, u64>,
    /// The devices that must commit before the request returns, by index.
    changed: BTreeMap<u16, Arc<Device>>,
}

impl Progress {
    fn count(&mut self, result: Result<(), Reason>) {
        match result {
            Ok(()) => self.done += 1,
            Err(reason) => *self.left.entry(reason).or_default() += 1,
        }
    }

    fn wait_for(&mut self, device: &Arc<Device>) {
        self.changed.entry(device.index).or_insert_with(|| device.clone());
    }

    /// Waits until the changed devices have committed. `verb` describes what was done to the letters.
    async fn finish(self, matching: usize, verb: &str) -> Result<LettersDone, Failed> {
        let deadline = Instant::now() + DISK_TIMEOUT;
        let mut waiting: Vec<_> =
            self.changed.values().map(|device| (device, device.dispatcher.lock().letters().barrier())).collect();
        while let Some((device, _)) = waiting.first() {
            if Instant::now() >= deadline {
                let why = device.commits_nothing().unwrap_or_else(|| "see `ringhold health`".into());
                let text = format!(
                    "cannot confirm that the dead letters were {verb}: device `{}` has committed nothing for {} s: {why}. If it fails \
                     now, its durable letters are kept, and can be {verb} again",
                    device.name,
                    DISK_TIMEOUT.as_secs()
                );
                return Err(Failed::new(Code::Unavailable, text));
            }
            for (device, _) in waiting.iter().filter(|(device, _)| !device.checkpointing.is_busy()) {
                device.checkpointing.hurry();
            }
            sleep(SETTLE_INTERVAL).await;
            waiting.retain(|(device, barrier)| !device.dispatcher.lock().letters().is_durable(*barrier));
        }
        let left = self.left.into_iter().map(|(reason, count)| (reason as u8, count)).collect();
        Ok(LettersDone { matching: matching as u64, done: self.done, left })
    }
}

impl Letters {
    pub(in crate::admin) async fn remove(&self, filter: LetterFilter) -> Result<LettersDone, Failed> {
        let _one = self.handling.lock().await;
        let deadline = Instant::now() + DISK_TIMEOUT;
        let places = self.find(from_wire(filter)?, 0).await?.places;
        let mut progress = Progress::default();
        let mut stored = BTreeSet::new();
        for chunk in places.chunks(RETRIED_AT_ONCE) {
            for (number, place) in chunk {
                let Place::Device(device) = place else {
                    stored.insert(*number);
                    continue;
                };
                let dropped = until_taken(deadline, || device.dispatcher.lock().drop_letter(*number)).await;
                if dropped.is_ok() {
                    progress.wait_for(device);
                }
                progress.count(dropped);
            }
            tokio::task::yield_now().await;
        }
        progress.done += self.router.letters.store().remove(&stored, Removal::Dropped);
        progress.finish(places.len(), "dropped").await
    }

    /// Sends letters again, the oldest first. A letter that its device does not accept stays where it is.
    pub(in crate::admin) async fn retry(&self, filter: LetterFilter, limit: Duration) -> Result<LettersDone, Failed> {
        let _one = self.handling.lock().await;
        let limit = limit.min(RETRY_LIMIT_MAX);
        let deadline = Instant::now() + limit;
        // The rest of the time is for the commit. A limit of zero only forbids waiting for room.
        let is_late = || !limit.is_zero() && Instant::now() + limit / 5 >= deadline;
        let places = self.find(from_wire(filter)?, 0).await?.places;
        let mut progress = Progress::default();
        for (index, oldest) in places.rchunks(RETRIED_AT_ONCE).enumerate() {
            if index > 0 && is_late() {
                *progress.left.entry(Reason::DeadlineExceeded).or_default() += oldest.len() as u64;
                continue;
            }
            let numbers = oldest.iter().filter(|(_, place)| matches!(place, Place::Store)).map(|(number, _)| *number);
            let filter = Filter { numbers: Some(numbers.collect()), ..Filter::default() };
            let mut stored = BTreeMap::new();
            if filter.numbers.as_ref().is_some_and(|numbers| !numbers.is_empty()) {
                stored.extend(self.read(filter, RETRIED_AT_ONCE).await?.letters);
            }
            for (number, place) in oldest.iter().rev() {
                let retried = match (place, stored.get(number)) {
                    (Place::Device(device), _) => self.retry_durable(device, *number, deadline, &mut progress).await,
                    (Place::Store, Some(letter)) => self.retry_stored(letter, *number, deadline, &mut progress).await,
                    // Newer letters have evicted it.
                    (Place::Store, None) => continue,
                };
                progress.count(retried);
            }
            tokio::task::yield_now().await;
        }
        progress.finish(places.len(), "retried").await
    }

    async fn retry_durable(
        &self,
        device: &Arc<Device>,
        number: u64,
        deadline: Instant,
        progress: &mut Progress,
    ) -> Result<(), Reason> {
        let letter = device.dispatcher.lock().letters().get(number).ok_or(Reason::NoDevice)?;
        let payload = layout::message(&letter, &self.router.registry)?;
        let header = self.header(&letter, &payload)?;
        let offer = || {
            let mut dispatcher = device.dispatcher.lock();
            let admitted = dispatcher.retry_letter(number, &header, &payload, self.router.now());
            dispatcher.link().ring();
            admitted
        };
        until_taken(deadline, offer).await?;
        progress.wait_for(device);
        Ok(())
    }

    async fn retry_stored(
        &self,
        letter: &DeadLetter,
        number: u64,
        deadline: Instant,
        progress: &mut Progress,
    ) -> Result<(), Reason> {
        let payload = layout::message(letter, &self.router.registry)?;
        let header = self.header(letter, &payload)?;
        let offer = || {
            let Some((device, mut dispatcher)) = self.router.routes.dispatcher_of(header.to()) else {
                return Some(self.send_away(&header, &payload).map_or_else(Admitted::Refused, |()| Admitted::Taken));
            };
            let mut letters = Vec::new();
            let admitted = dispatcher.admit(&header, &payload, None, self.router.now(), &mut letters);
            dispatcher.link().ring();
            if admitted == Admitted::Taken && dispatcher.journal.commits(header.to().type_id) {
                progress.wait_for(&self.router.devices()[usize::from(device.index)]);
            }
            drop(dispatcher);
            self.router.settle_undelivered(&device.name, letters);
            Some(admitted)
        };
        until_taken(deadline, offer).await?;
        // Remove it at once, so that only unsent letters are kept.
        self.router.letters.store().remove(&[number].into(), Removal::Retried);
        Ok(())
    }

    /// Returns the header that sends a letter as a tell, from the actor that sent it, or from the node if a client did.
    ///
    /// # Errors
    /// While the node sheds tells.
    fn header(&self, letter: &DeadLetter, payload: &[u8]) -> Result<Header, Reason> {
        if self.router.shedder.level() >= Level::Tells {
            return Err(Reason::Overloaded);
        }
        let from = if letter.header.from().is_client() { client_id(OWN_SESSION, 0) } else { letter.header.from() };
        let kind = if letter.header.is(Kind::Every) { Kind::Every } else { Kind::Tell };
        let header = Header::new(kind, letter.header.to(), from, payload.len(), self.router.now());
        // Otherwise it would be quarantined immediately, like other messages of its kind.
        Ok(if letter.reason == Reason::Poison { header.sent_again() } else { header })
    }

    /// Sends a letter to the node that owns its actor.
    fn send_away(&self, header: &Header, payload: &[u8]) -> Result<(), Reason> {
        // Lanes between nodes carry only tells.
        if header.is(Kind::Every) {
            return Err(Reason::NoDevice);
        }
        let mut letters = Vec::new();
        self.router.send_elsewhere(Envelope::default(), header, payload, &mut letters);
        letters.first().map_or(Ok(()), |letter| Err(letter.reason))
    }
}

/// Calls `offer` until the dispatcher has room. `None` means that the letter has moved to another device.
async fn until_taken(deadline: Instant, mut offer: impl FnMut() -> Option<Admitted>) -> Result<(), Reason> {
    loop {
        match offer().ok_or(Reason::NoDevice)? {
            // A tell has no answer; the device has it.
            Admitted::Taken | Admitted::Answered(..) | Admitted::Unknown => return Ok(()),
            Admitted::Refused(reason) => return Err(reason),
            Admitted::Full if Instant::now() >= deadline => return Err(Reason::DeadlineExceeded),
            Admitted::Full => sleep(SETTLE_INTERVAL).await,
            Admitted::Fenced => unreachable!("the node is no producer"),
        }
    }
}
