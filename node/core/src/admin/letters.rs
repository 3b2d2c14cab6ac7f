//! Lists, resends and drops dead letters.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::peers::lane::Envelope;
use ringhold_kernels::asker::TRAILER_BYTES;
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::ActorId;
use ringhold_kernels::message::{Header, Kind, Reason};
use ringhold_storage::dead_letters::{self, DeadLetter, Filter, Listed, Removal};
use ringhold_wire::frame::client_id;
use ringhold_wire::wire::{self, Code, DeadLetters, Failed, LetterFilter, LetterStrike, LettersDone};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::device::gateway::Admitted;
use crate::messaging::shed_policy::Level;
use crate::messaging::{OWN_SESSION, Router, SETTLE_INTERVAL};

/// How long the disk may take to answer.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// How many requests for dead letters may wait for the disk at a time.
const READERS_MAX: usize = 4;
/// How many letters are read at once, to be sent again or searched.
const RETRIED_AT_ONCE: usize = 256;

/// The dead letters of this node.
pub(super) struct Letters {
    router: Arc<Router>,
    jobs: Arc<dyn Jobs>,
    /// Held while dead letters are sent again or dropped, so that none is sent twice.
    handling: tokio::sync::Mutex<()>,
    reading: Arc<Semaphore>,
}

impl Letters {
    pub fn new(router: Arc<Router>, jobs: Arc<dyn Jobs>) -> Letters {
        Letters { router, jobs, handling: Default::default(), reading: Arc::new(Semaphore::new(READERS_MAX)) }
    }

    pub(super) async fn list(&self, filter: LetterFilter, limit: u32) -> Result<DeadLetters, Failed> {
        let listed = self.read(from_wire(filter)?, limit.min(wire::LETTERS_MAX) as usize).await?;
        Ok(DeadLetters {
            matching: listed.numbers.len() as u64,
            newest: listed.numbers.first().copied(),
            letters: listed.letters.into_iter().map(|letter| self.to_wire(letter)).collect(),
        })
    }

    /// Returns the encoded details of the letters with these numbers.
    pub(super) async fn details(&self, numbers: Vec<u64>) -> Result<BTreeMap<u64, String>, Failed> {
        let filter = Filter { numbers: Some(numbers.into_iter().collect()), ..Filter::default() };
        let listed = self.read(filter, wire::LETTERS_MAX as usize).await?;
        Ok(listed.letters.into_iter().map(|(number, letter)| (number, letter.detail)).collect())
    }

    pub(super) async fn remove(&self, filter: LetterFilter) -> Result<LettersDone, Failed> {
        let _one = self.handling.lock().await;
        let numbers: BTreeSet<u64> = self.read(from_wire(filter)?, 0).await?.numbers.into_iter().collect();
        let done = self.router.letters.store().remove(&numbers, Removal::Dropped);
        Ok(LettersDone { matching: numbers.len() as u64, done, left: Vec::new() })
    }

    /// Drops the letters to and from the actors of the tenants with these numbers. Returns how many there were.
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

    /// Sends letters again, the oldest first. A letter that its device does not accept stays where it is.
    pub(super) async fn retry(&self, filter: LetterFilter, limit: Duration) -> Result<LettersDone, Failed> {
        let _one = self.handling.lock().await;
        let deadline = Instant::now() + limit.min(RETRY_LIMIT_MAX);
        let mut numbers = self.read(from_wire(filter)?, 0).await?.numbers;
        let (matching, mut done, mut left) = (numbers.len() as u64, 0, BTreeMap::<Reason, u64>::new());
        while !numbers.is_empty() {
            let oldest = numbers.split_off(numbers.len().saturating_sub(RETRIED_AT_ONCE));
            let filter = Filter { numbers: Some(oldest.into_iter().collect()), ..Filter::default() };
            let letters = self.read(filter, RETRIED_AT_ONCE).await?.letters;
            for (number, letter) in letters.into_iter().rev() {
                match self.send_again(&letter, deadline).await {
                    // Remove it at once, so that only unsent letters are kept.
                    Ok(()) => done += self.router.letters.store().remove(&[number].into(), Removal::Retried),
                    Err(reason) => *left.entry(reason).or_default() += 1,
                }
            }
        }
        Ok(LettersDone { matching, done, left: left.into_iter().map(|(reason, n)| (reason as u8, n)).collect() })
    }

    /// Sends a letter as a tell, from the actor that sent it, or from the node if a client did. Waits for room.
    async fn send_again(&self, letter: &DeadLetter, deadline: Instant) -> Result<(), Reason> {
        let (to, mut from, payload) = (letter.header.to(), letter.header.from(), self.payload(letter));
        if from.is_client() {
            from = client_id(OWN_SESSION, 0);
        }
        let kind = if letter.header.is(Kind::Every) { Kind::Every } else { Kind::Tell };
        let mut header = Header::new(kind, to, from, payload.len(), self.router.now());
        if letter.reason == Reason::Poison {
            // Otherwise it would be quarantined immediately, like other messages of its kind.
            header = header.sent_again();
        }
        if self.router.shedder.level() >= Level::Tells {
            return Err(Reason::Overloaded);
        }
        loop {
            let mut letters = Vec::new();
            let (device, admitted) = {
                let Some((device, mut gateway)) = self.router.routes.gateway_of(to) else {
                    return self.send_away(&header, &payload);
                };
                let admitted = gateway.admit(&header, &payload, None, self.router.now(), &mut letters);
                gateway.link().ring();
                (device, admitted)
            };
            self.router.settle_undelivered(&device.name, letters);
            match admitted {
                // A tell has no answer; the device has it.
                Admitted::Taken | Admitted::Answered(..) | Admitted::Unknown => return Ok(()),
                Admitted::Refused(reason) => return Err(reason),
                Admitted::Full if Instant::now() >= deadline => return Err(Reason::DeadlineExceeded),
                Admitted::Full => sleep(SETTLE_INTERVAL).await,
                Admitted::Fenced => unreachable!("the node is no producer"),
            }
        }
    }

    /// Returns the message, converted to the current version of its actor type. A forwarded ask loses its asker, which has
    /// had an error, so that a retry is a plain tell.
    fn payload<'a>(&self, letter: &'a DeadLetter) -> Cow<'a, [u8]> {
        let now = self.router.registry.get(letter.header.to().type_id);
        let former = now.and_then(|now| match letter.layout {
            Some(layout) => now.former(layout),
            // The letter was stored by an earlier release, which did not record layouts.
            None => now.formers.iter().rfind(|former| former.schema.message.size() == letter.payload.len()),
        });
        let size = match former {
            Some(former) => Some(former.schema.message.size()),
            None => {
                now.filter(|now| letter.layout.is_none_or(|then| then == now.layout_hash)).map(|now| now.message_bytes)
            }
        };
        let may_have_asker = !letter.header.from().is_client() && letter.reason != Reason::WrongType;
        let payload = match size {
            Some(size) if may_have_asker && letter.payload.len() == size + TRAILER_BYTES => &letter.payload[..size],
            _ => &letter.payload,
        };
        let converted = former.and_then(|former| former.message(payload).ok());
        converted.map_or(Cow::Borrowed(payload), Cow::Owned)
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

    fn to_wire(&self, (number, letter): (u64, DeadLetter)) -> wire::DeadLetter {
        let (to, from, payload) = (letter.header.to(), letter.header.from(), self.payload(&letter).into_owned());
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
            from_type: self.router.registry.plain(from.type_id),
            from_key: from.key.into(),
            payload,
        }
    }

    async fn read(&self, filter: Filter, limit: usize) -> Result<Listed, Failed> {
        let late = || {
            Failed::new(
                Code::Storage,
                format!(
                    "the disk did not return the dead letters within {} s: see `ringhold health`",
                    DISK_TIMEOUT.as_secs()
                ),
            )
        };
        // Held until the disk has answered, however long that takes: a disk that hangs must not tie up one thread per
        // request.
        let reading = timeout(DISK_TIMEOUT, self.reading.clone().acquire_owned()).await.map_err(|_| late())?;
        let letters = self.router.letters.store().clone();
        let listed = Arc::new(Mutex::new(None));
        let to = listed.clone();
        let job = self.jobs.run(Box::new(move || {
            *to.lock() = Some(letters.list(&filter, limit));
            drop(reading);
        }));
        timeout(DISK_TIMEOUT, job).await.map_err(|_| late())?;
        let listed = listed.lock().take().expect("the job was done");
        listed.map_err(|e: dead_letters::Error| Failed::new(Code::Storage, e.to_string()))
    }
}

/// The longest that sending letters again may take.
const RETRY_LIMIT_MAX: Duration = Duration::from_secs(3_600);

fn from_wire(filter: LetterFilter) -> Result<Filter, Failed> {
    let reason = match filter.reason {
        None => None,
        Some(number) => Some(
            Reason::from_u8(number)
                .ok_or_else(|| Failed::new(Code::InvalidRequest, format!("reason {number} is unknown here")))?,
        ),
    };
    let numbers = filter.numbers.map(|numbers| numbers.into_iter().collect());
    Ok(Filter { numbers, newest: filter.newest, to_type: filter.to_type, reason })
}
