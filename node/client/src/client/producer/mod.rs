//! Named producers: sequences of tells that another process can continue without losing or repeating any.
//!
//! [`ringhold_wire::producer`] describes the protocol.

mod instance;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use ringhold_actor::actor::MessageOf;
use ringhold_actor::id::{AsKey, Recipient, SHARDS};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::producer::{
    Claim, FINGERPRINT_BYTES_MAX, LISTED_MAX, OFFSET_MAX, ProducerInfo, Request, Response, check_name,
};
use ringhold_wire::transport::Lost;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::batch::Offsets;
use super::{BatchError, Client, Code, Error, Messages, encode, full_key, invalid, link};
use instance::Instance;

/// The pause between saves of the position.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the messages of a replayable source exactly once, across crashes of this program. From [`Client::producer`].
///
/// Each message has an *offset*, its place in the source. A producer continues at its [position](Producer::position), and the cluster
/// drops the messages that had already arrived. So the source must return the same message for an offset every time.
///
/// Under overload a producer waits, whatever the nodes' policy. Dropping it does not save its position: [`Producer::close`] does.
pub struct Producer {
    progress: Arc<Progress>,
    claim: Claim,
    /// The position at which it was opened.
    start: u64,
    /// Whether any message was sent or skipped. The first may have any offset.
    has_begun: bool,
    fingerprint: Vec<u8>,
    saver: AbortHandle,
}

/// The state of a producer that has not been opened.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProducerProgress {
    /// Tells producers of the same name apart. `None` if there is no such producer.
    pub created: Option<u64>,
    pub position: u64,
    /// See [`Producer::reached`].
    pub reached: u64,
    pub fingerprint: Vec<u8>,
}

/// The state that a producer shares with the task that saves its position.
struct Progress {
    instance: Instance,
    /// One more than the offset of the last message that was pushed to the outbox, or skipped.
    next: Arc<AtomicU64>,
    position: Arc<AtomicU64>,
}

impl Client {
    /// Opens the producer of this name in this client's tenant, and creates it if necessary. A name is 1 to 255 bytes of text.
    ///
    /// This fences the producer's previous instance, whose calls then fail with [`Code::ProducerFenced`]. The producer has dedicated
    /// connections, so its messages are not ordered with this client's before [`Producer::flush`].
    ///
    /// # Errors
    /// The same as for [`Client::connect`] and [`Client::flush`]: it waits for all shards. Also [`Code::TooManyProducers`] and
    /// [`Code::NoCheckpoints`].
    pub fn producer<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Producer, Error>> {
        Box::pin(async move {
            check_name(name).map_err(invalid)?;
            let instance = Instance::connect(self).await?;
            let (claim, start, fingerprint) = instance.claim(&Request::Open { name: name.into() }).await?;
            instance.ask_all_shards(&Request::Announce(claim)).await?;
            // A deletion in the meantime may have removed the marks that the announcements should have found.
            instance.ask(&Request::Read).await?;
            let progress =
                Arc::new(Progress { instance, next: Arc::new(start.into()), position: Arc::new(start.into()) });
            let saver = tokio::spawn(progress.clone().keep_saving()).abort_handle();
            Ok(Producer { progress, claim, start, has_begun: false, fingerprint, saver })
        })
    }

    /// Lists the producers of this client's tenant by name.
    pub fn producers(&self) -> BoxFuture<'_, Result<Vec<ProducerInfo>, Error>> {
        Box::pin(async move {
            let (instance, mut all) = (Instance::connect(self).await?, Vec::<ProducerInfo>::new());
            loop {
                let after = all.last().map(|last| last.name.clone()).unwrap_or_default();
                let page = match instance.ask(&Request::List { after }).await? {
                    Response::Listed(page) => page,
                    _ => return Err(instance.unexpected()),
                };
                let is_last = page.len() < LISTED_MAX;
                all.extend(page);
                if is_last {
                    return instance.client.disconnect().await.map(|()| all);
                }
            }
        })
    }

    /// Reads the state of a producer without fencing its instance.
    #[doc(hidden)]
    pub fn producer_progress<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<ProducerProgress, Error>> {
        Box::pin(async move {
            check_name(name).map_err(invalid)?;
            let instance = Instance::connect(self).await?;
            let read = async {
                match instance.ask(&Request::Find { name: name.into() }).await? {
                    Response::Done => Ok(ProducerProgress::default()),
                    Response::Entry { claim, position, fingerprint } => {
                        let marks = instance.ask_shards(&Request::ReadMark(claim), 0..SHARDS).await?;
                        let reached = highest_mark(marks).max(position);
                        Ok(ProducerProgress { created: Some(claim.created), position, reached, fingerprint })
                    }
                    _ => Err(instance.unexpected()),
                }
            };
            let progress = read.await?;
            instance.client.disconnect().await.map(|()| progress)
        })
    }

    /// Deletes a producer, and fences its instance. Its messages keep their effects, and its name starts again at position 0.
    ///
    /// # Errors
    /// The same as for [`Client::producer`], or [`Code::NotFound`].
    pub fn delete_producer<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            check_name(name).map_err(invalid)?;
            let instance = Instance::connect(self).await?;
            match instance.claim(&Request::Delete { name: name.into() }).await {
                Ok((claim, ..)) => _ = instance.ask_all_shards(&Request::Forget(claim)).await?,
                // A new producer has the slot already, and replaces the marks.
                Err(error) if error.code() == Code::ProducerFenced => {}
                Err(error) => return Err(error),
            }
            instance.client.disconnect().await
        })
    }
}

impl Producer {
    /// Returns the offset before which all messages are durable: 0 for a new producer. It advances every second or so, and with
    /// [`Producer::flush`].
    pub fn position(&self) -> u64 {
        self.progress.position.load(SeqCst)
    }

    /// Returns the offset that [`Producer::tell`] gives the next message: the position at first, and then one more than the last.
    pub fn next_offset(&self) -> u64 {
        self.progress.next.load(SeqCst)
    }

    /// Like [`Client::tell`], at the [next offset](Producer::next_offset). A message that is not sent takes no offset.
    pub async fn tell<M: MessageOf>(&mut self, key: impl AsKey, message: M) -> Result<(), Error> {
        self.tell_at(self.next_offset(), key, message).await
    }

    /// Like [`Producer::tell`], with the source's own offset. Offsets must increase, and may have gaps. A message before the position at
    /// which the producer was opened is skipped.
    pub async fn tell_at<M: MessageOf>(&mut self, offset: u64, key: impl AsKey, message: M) -> Result<(), Error> {
        let key = full_key::<M, _>(key)?;
        let payload = encode(Some(&key), &message);
        self.tell_raw(offset, self.client().typed::<M>(&key)?, &payload).await
    }

    /// Like [`Producer::tell_at`], with the arguments of [`Client::tell_raw`].
    pub async fn tell_raw(&mut self, offset: u64, to: impl Into<Recipient>, payload: &[u8]) -> Result<(), Error> {
        let to: Recipient = to.into();
        if offset >= self.start {
            return self.send(offset, to, payload).await.map(|_| ());
        }
        check_offset(self.lowest_offset(), offset)?;
        self.advance(offset);
        Ok(())
    }

    /// Like [`Client::tell_many`], at consecutive offsets from the [next one](Producer::next_offset) on.
    pub async fn tell_many(&mut self, messages: &impl Messages) -> Result<(), BatchError> {
        let first = self.next_offset();
        let last = first + (messages.rows() as u64).saturating_sub(1);
        check_offset(first, last).map_err(|error| BatchError { sent: 0, error })?;
        self.send_rows(messages, Offsets::From(first)).await
    }

    /// Like [`Producer::tell_many`], with an offset for each row: see [`Producer::tell_at`]. If any is invalid, nothing is sent.
    pub async fn tell_many_at(&mut self, offsets: &[u64], messages: &impl Messages) -> Result<(), BatchError> {
        let check = || {
            if offsets.len() != messages.rows() {
                return Err(invalid(format!("there are {} offsets for {} messages", offsets.len(), messages.rows())));
            }
            offsets.iter().try_fold(self.lowest_offset(), |next, at| check_offset(next, *at).map(|()| at + 1))
        };
        check().map_err(|error| BatchError { sent: 0, error })?;
        self.send_rows(messages, Offsets::Each(offsets)).await
    }

    /// Declares that the source has no messages from the [next offset](Producer::next_offset) up to this one, so that the position can
    /// advance to it. A lower offset changes nothing.
    ///
    /// # Errors
    /// If no message could have the previous offset.
    pub fn skip_to(&mut self, offset: u64) -> Result<(), Error> {
        if offset > self.next_offset() {
            check_offset(0, offset - 1)?;
            self.advance(offset - 1);
        }
        Ok(())
    }

    /// Waits until all messages are durable, and saves the position after them.
    ///
    /// # Errors
    /// The same as for [`Client::flush`], or [`Code::ProducerFenced`].
    pub fn flush(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        self.flush_with(None)
    }

    /// [Flushes](Producer::flush), and closes the producer's connections.
    pub fn close(mut self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            self.flush().await?;
            self.saver.abort();
            self.client().clone().disconnect().await
        })
    }

    /// Returns the producer's dedicated client.
    #[doc(hidden)]
    pub fn client(&self) -> &Client {
        &self.progress.instance.client
    }

    /// Returns a function that reads the position and the next offset, also while a batch is sent and after closing.
    #[doc(hidden)]
    pub fn watch(&self) -> impl Fn() -> (u64, u64) + Send + Sync + use<> {
        let (position, next) = (self.progress.position.clone(), self.progress.next.clone());
        move || (position.load(SeqCst), next.load(SeqCst))
    }

    /// Returns the description of the source that [`Producer::flush_with`] has stored last, in any instance. It is empty at first.
    pub fn fingerprint(&self) -> &[u8] {
        &self.fingerprint
    }

    /// [Flushes](Producer::flush), and also stores a description of the source if there is one. With it, the next instance can check
    /// that the source is still the same. Store it before sending the messages that it describes.
    ///
    /// # Errors
    /// The same as for [`Producer::flush`], or [`Code::InvalidArgument`] if it has more than 4,096 bytes.
    pub fn flush_with(&mut self, fingerprint: Option<Vec<u8>>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if let Some(bytes) = fingerprint.as_ref().map(Vec::len).filter(|bytes| *bytes > FINGERPRINT_BYTES_MAX) {
                return Err(invalid(format!(
                    "invalid fingerprint: it has {bytes} bytes, and the limit is {FINGERPRINT_BYTES_MAX}"
                )));
            }
            let shared = self.progress.instance.client.shared();
            let _hurry = shared.hurry_for_now();
            self.progress.save(fingerprint.clone()).await?;
            if let Some(fingerprint) = fingerprint {
                self.fingerprint = fingerprint;
            }
            shared.until_durable().await
        })
    }

    /// Returns one more than the highest offset that has arrived, or the position if that is higher. The cluster may drop any message
    /// below it as a duplicate, so the source must be unchanged up to there.
    ///
    /// # Errors
    /// The same as for [`Producer::flush`].
    pub fn reached(&mut self) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            // The answers to the first announcements may be from before a crash, when the previous instance could still send.
            let marks = self.progress.instance.ask_all_shards(&Request::Announce(self.claim)).await?;
            Ok(highest_mark(marks).max(self.position()))
        })
    }

    /// Pushes one message when there is room, and returns its number.
    pub(super) async fn send(&mut self, offset: u64, to: Recipient, payload: &[u8]) -> Result<u64, Error> {
        check_offset(self.lowest_offset(), offset)?;
        let shared = self.client().shared();
        let push = || {
            let mut outbox = shared.outbox.lock();
            let index = outbox.routes.of(to.key);
            if !outbox.has_room(index, to, payload.len()) {
                return outbox.check(to, payload.len()).map(|()| None);
            }
            if outbox.push_produced(index, (to, payload.len()), offset, |room| room.copy_from_slice(payload)) {
                outbox.links[index].link.writer.notify_one();
            }
            Ok(Some(outbox.pushed))
        };
        let number = match push()? {
            Some(number) => number,
            None => shared.unless_stuck(|outbox| vec![outbox.routes.of(to.key)], shared.when_room(push)).await?,
        };
        self.advance(offset);
        Ok(number)
    }

    async fn send_rows(&mut self, messages: &impl Messages, offsets: Offsets<'_>) -> Result<(), BatchError> {
        let skipped = (0..messages.rows()).take_while(|row| offsets.of(*row) < self.start).count();
        if skipped > 0 {
            self.advance(offsets.of(skipped - 1));
        }
        let client = self.client().clone();
        client.tell_rows(messages, skipped, Some(offsets), |sent| self.advance(offsets.of(sent - 1))).await
    }

    fn lowest_offset(&self) -> u64 {
        if self.has_begun { self.next_offset() } else { 0 }
    }

    /// Records that the message with this offset is in the outbox, or was skipped.
    fn advance(&mut self, offset: u64) {
        self.has_begun = true;
        self.progress.next.store(offset + 1, SeqCst);
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.saver.abort();
    }
}

impl Progress {
    /// Waits until the messages in the outbox are durable, and then saves the position after them.
    async fn save(&self, fingerprint: Option<Vec<u8>>) -> Result<(), Error> {
        let (position, shared) = (self.next.load(SeqCst), self.instance.client.shared());
        shared.until_durable().await?;
        let saved = self.instance.ask(&Request::Save { position, fingerprint }).await;
        if let Err(error) = &saved
            && error.code() == Code::ProducerFenced
        {
            link::end(shared, error.clone(), &Lost::Here);
        }
        saved.map(|_| _ = self.position.fetch_max(position, SeqCst))
    }

    async fn keep_saving(self: Arc<Progress>) {
        while !self.instance.client.shared().over.load(SeqCst) {
            sleep(SAVE_INTERVAL).await;
            if self.position.load(SeqCst) < self.next.load(SeqCst)
                && let Err(error) = self.save(None).await
            {
                tracing::warn!("cannot save the position of a producer: {error}");
            }
        }
    }
}

fn highest_mark(responses: Vec<Response>) -> u64 {
    let mark = |response| if let Response::Mark(mark) = response { mark } else { 0 };
    responses.into_iter().map(mark).max().unwrap_or(0)
}

/// Checks the offset of a message, which must be at least `next`.
fn check_offset(next: u64, offset: u64) -> Result<(), Error> {
    if offset > OFFSET_MAX {
        return Err(invalid(format!("invalid offset {offset}: the largest is {OFFSET_MAX}")));
    }
    if offset < next {
        let last = next - 1;
        return Err(invalid(format!(
            "invalid offset {offset}: it follows {last}, and a producer's offsets must increase"
        )));
    }
    Ok(())
}
