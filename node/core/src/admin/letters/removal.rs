//! Retries and drops dead letters, and waits until that is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::state::NodeNumber;
use ringhold_storage::dead_letters::{DeadLetter, Filter, Removal};
use ringhold_wire::frame::client_id;
use ringhold_wire::network::joined;
use ringhold_wire::wire::{Code, Failed, LetterFilter, LettersDone, Request, Response};
use tokio::time::{Instant, sleep};

use super::{DISK_TIMEOUT, Letters, PAGE_BYTES_MAX, Place, RETRIED_AT_ONCE, layout};
use crate::admin::peers::unexpected;
use crate::device::Device;
use crate::device::dispatcher::{Admitted, OWN_SESSION};
use crate::messaging::SETTLE_INTERVAL;
use crate::messaging::shed_policy::Level;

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
    /// Whether letters leave the store, which must then be flushed.
    changes_store: bool,
}

impl Progress {
    fn count(&mut self, result: Result<(), Reason>) {
        match result {
            Ok(()) => self.done += 1,
            Err(reason) => *self.left.entry(reason).or_default() += 1,
        }
    }

    fn wait_for(&mut self, device: &Arc<Device>) {
        if device.checkpointing.is_on() {
            self.changed.entry(device.index).or_insert_with(|| device.clone());
        }
    }

    /// Waits until the changed devices have committed. `verb` describes what was done to the letters.
    async fn until_committed(&self, verb: &str) -> Result<(), Failed> {
        let deadline = Instant::now() + DISK_TIMEOUT;
        let mut waiting: Vec<_> =
            self.changed.values().map(|device| (device, device.dispatcher.lock().letters().barrier())).collect();
        while let Some((device, _)) = waiting.first() {
            if Instant::now() >= deadline {
                let why = device.commits_nothing().unwrap_or_else(|| "see `ringhold health`".into());
                let text = format!(
                    "cannot confirm that the dead letters were {verb}: device `{}` has committed nothing for {} s: {why}. If it fails \
                     now, the letters are kept, and can be {verb} again",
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
        Ok(())
    }
}

impl Letters {
    /// Waits until the changes of a request are durable.
    async fn finish(&self, progress: Progress, matching: usize, verb: &str) -> Result<LettersDone, Failed> {
        progress.until_committed(verb).await?;
        if progress.changes_store {
            for device in progress.changed.values() {
                self.router.letters.publish(device);
            }
            self.on_store(|store| store.flush()).await?;
        }
        let left = progress.left.into_iter().map(|(reason, count)| (reason as u8, count)).collect();
        Ok(LettersDone { matching: matching as u64, done: progress.done, left })
    }

    pub(in crate::admin) async fn remove(&self, filter: LetterFilter) -> Result<LettersDone, Failed> {
        let _one = self.handling.lock().await;
        let deadline = Instant::now() + DISK_TIMEOUT;
        let places = self.find(self.filter(filter)?, 0).await?.places;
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
        progress.changes_store = !stored.is_empty();
        self.finish(progress, places.len(), "dropped").await
    }

    /// Sends letters again, the oldest first. A letter stays where it is until its message is durable.
    pub(in crate::admin) async fn retry(&self, filter: LetterFilter, limit: Duration) -> Result<LettersDone, Failed> {
        let _one = self.handling.lock().await;
        let limit = limit.min(RETRY_LIMIT_MAX);
        let deadline = Instant::now() + limit;
        // The rest of the time is for the commit. A limit of zero only forbids waiting for room.
        let is_late = || !limit.is_zero() && Instant::now() + limit / 5 >= deadline;
        // Before the letters are read, because a commit removes them from both.
        let resent = self.router.letters.resent();
        let places = self.find(self.filter(filter)?, 0).await?.places;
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
            progress.changes_store |= !stored.is_empty();
            let mut away: BTreeMap<NodeNumber, Vec<(u64, Vec<u8>)>> = BTreeMap::new();
            for (number, place) in oldest.iter().rev() {
                let retried = match (place, stored.get(number)) {
                    (Place::Device(device), _) => self.retry_durable(device, *number, deadline, &mut progress).await,
                    // An earlier request has sent it, and has not seen the commit.
                    (Place::Store, Some(_)) if let Some(&index) = resent.get(number) => {
                        progress.wait_for(&self.router.devices()[usize::from(index)]);
                        Ok(())
                    }
                    (Place::Store, Some(letter)) if let Some(node) = self.other_owner(letter) => {
                        away.entry(node).or_default().push((*number, letter.to_bytes()));
                        continue;
                    }
                    (Place::Store, Some(letter)) => self.admit(letter, Some(*number), deadline, &mut progress).await,
                    // Newer letters have evicted it.
                    (Place::Store, None) => continue,
                };
                progress.count(retried);
            }
            for (node, letters) in away {
                let largest = letters.iter().map(|(_, bytes)| bytes.len()).fold(1, usize::max);
                for letters in letters.chunks(PAGE_BYTES_MAX / largest) {
                    for retried in self.send_away(node, letters.to_vec(), deadline).await? {
                        progress.count(retried);
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        let late = progress.left.get(&Reason::DeadlineExceeded).copied();
        let retried = progress.done;
        let done = self.finish(progress, places.len(), "retried").await?;
        match late.and_then(|late| Some((late, self.router.explain_full_events()?))) {
            Some((late, why)) => {
                let text =
                    format!("cannot retry {late} of the dead letters in time, after {retried} were retried: {why}");
                Err(Failed::new(Code::DeadlineExceeded, text))
            }
            None => Ok(done),
        }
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

    /// Admits the message of a letter that is not durable. `number` is given if the letter is in this node's store.
    async fn admit(
        &self,
        letter: &DeadLetter,
        number: Option<u64>,
        deadline: Instant,
        progress: &mut Progress,
    ) -> Result<(), Reason> {
        let payload = layout::message(letter, &self.router.registry)?;
        let header = self.header(letter, &payload)?;
        let offer = || {
            let (device, mut dispatcher) = self.router.routes.dispatcher_of(header.to())?;
            let admitted = dispatcher.admit_retried(&header, &payload, self.router.now());
            dispatcher.link().ring();
            if admitted == Admitted::Taken {
                progress.wait_for(&self.router.devices()[usize::from(device.index)]);
                if let Some(number) = number {
                    self.router.letters.remove_when_durable(number, device, &mut dispatcher);
                }
            }
            Some(admitted)
        };
        until_taken(deadline, offer).await
    }

    /// Admits the messages of another node's letters, and waits until they are durable.
    pub(in crate::admin) async fn resend(
        &self,
        letters: &[Vec<u8>],
        limit: Duration,
    ) -> Result<Vec<Option<u8>>, Failed> {
        let deadline = Instant::now() + limit.min(DISK_TIMEOUT);
        let mut progress = Progress::default();
        let mut refusals = Vec::new();
        for bytes in letters {
            let admitted = match DeadLetter::from_bytes(bytes) {
                Some(letter) => self.admit(&letter, None, deadline, &mut progress).await,
                None => Err(Reason::Malformed),
            };
            refusals.push(admitted.err().map(|reason| reason as u8));
        }
        progress.until_committed("retried").await?;
        Ok(refusals)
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
        let header = Header::new(kind, letter.header.to(), from, payload.len(), self.router.now())
            .with_form(letter.header.form());
        // Otherwise it would be quarantined immediately, like other messages of its kind.
        Ok(if letter.reason == Reason::Poison { header.sent_again() } else { header })
    }

    /// Returns the node that owns a letter's receiver, unless it is this one.
    fn other_owner(&self, letter: &DeadLetter) -> Option<NodeNumber> {
        let state = self.router.cluster.state();
        let device = state.devices.get(&state.shards.get(shard_of(letter.header.to().key))?.owner?)?;
        Some(device.node).filter(|node| *node != self.router.cluster.number())
    }

    /// Passes letters to the node that owns their receivers, and removes those whose messages it has committed.
    async fn send_away(
        &self,
        node: NodeNumber,
        letters: Vec<(u64, Vec<u8>)>,
        deadline: Instant,
    ) -> Result<Vec<Result<(), Reason>>, Failed> {
        let router = self.router.clone();
        let (numbers, letters): (Vec<u64>, Vec<_>) = letters.into_iter().unzip();
        let timeout_ms = deadline.saturating_duration_since(Instant::now()).as_millis() as u64;
        let exchange = async move {
            let refusals = match router.cluster.ask_node(node, Request::Resend { letters, timeout_ms }).await {
                Ok(Response::Resent(refusals)) => refusals,
                Ok(Response::Failed(failed)) | Err(failed) => {
                    let text = format!(
                        "cannot confirm that node {node} has committed the messages of {} dead letters, which are kept. Check their \
                         actors before you retry them: {failed}",
                        numbers.len()
                    );
                    return Err(Failed::new(Code::OutcomeUnknown, text));
                }
                Ok(_) => return Err(unexpected()),
            };
            let sent = numbers.iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
            router.letters.store().remove(&sent.map(|(number, _)| *number).collect(), Removal::Retried);
            let reason = |number| Reason::from_u8(number).unwrap_or(Reason::Malformed);
            Ok(refusals.into_iter().map(|refusal| refusal.map(reason).map_or(Ok(()), Err)).collect())
        };
        // A separate task, because the letters must be removed even if this request is cancelled.
        joined(tokio::spawn(exchange)).await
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
