//! Asks and tells with an idempotency key.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ringhold_actor::actor::MessageOf;
use ringhold_actor::id::{ActorId, AsKey, FullKey, Key, Recipient, TypeId};
use ringhold_actor::message::Kind;
use ringhold_actor::schema::Schema;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::idempotency::{BatchHash, CLAIM, Trailer, batch_hash, check_key, digest};
use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::asked::Asked;
use super::batch::encode_row;
use super::durable::shards_of;
use super::encoding::encode;
use super::many::LIMIT_MAX;
use super::shared::Extra;
use super::{AskError, Client, Code, Error, Messages, Reply, full_key, invalid, refusal, typed_name};

/// Few, because the batches of all HTTP requests share one client's slots for asks.
const ROWS_IN_FLIGHT: usize = 256;
/// A batch that takes longer claims its key again, so that the claim is retained for as long as the keys of its rows.
const CLAIM_RENEWAL_AFTER: Duration = Duration::from_millis(500);
const OTHER_BATCH: &str = "the batch was refused: its idempotency key was already used for another message or batch. A repeat must \
                           have the same rows in the same order. Use a new key for each operation";

/// Sends messages with one idempotency key, from [`Client::idempotent`].
#[derive(Clone)]
#[must_use]
pub struct Idempotent {
    client: Client,
    key: String,
    deadline: Duration,
}

impl Client {
    /// Returns a sender whose messages are safe to repeat, even from another client.
    ///
    /// An actor handles only the first message with this key. A repeat gets the first one's outcome, and waits for it if
    /// necessary. The outcome is kept for 24 hours by default.
    ///
    /// A key is 1 to 255 bytes of text, and belongs to this client's tenant and the receiving actor.
    pub fn idempotent(&self, key: impl Into<String>) -> Idempotent {
        Idempotent { client: self.clone(), key: key.into(), deadline: self.shared().options.ask_deadline }
    }
}

impl Idempotent {
    /// Replaces the deadline, which is [`Options::ask_deadline`](super::Options::ask_deadline) by default.
    pub fn within(self, deadline: Duration) -> Idempotent {
        Idempotent { deadline: deadline.min(LIMIT_MAX), ..self }
    }

    /// Like [`Client::ask`], but a repeat returns the first reply or fault.
    ///
    /// # Errors
    /// The same as for [`Client::ask`]. The codes [`IdempotencyKeyReused`](super::Code::IdempotencyKeyReused) and
    /// [`TooManyIdempotencyKeys`](super::Code::TooManyIdempotencyKeys) mean that the message was not handled.
    pub async fn ask<M: MessageOf>(&self, key: impl AsKey, message: M) -> Result<Reply<M>, AskError> {
        let (key, to, payload) = self.encode(key, message)?;
        let mut asked = self.send(Kind::Ask, to, payload, &typed_name::<M>(&key)).await?;
        asked.typed_reply::<M>(&key).await
    }

    /// Like [`Client::tell`], but waits as [`Client::flush`] does: for a `committed` type, success means that the message is durable.
    ///
    /// # Errors
    /// The same as for [`Idempotent::ask`], except for the handler's: a fault becomes a dead letter.
    pub async fn tell<M: MessageOf>(&self, key: impl AsKey, message: M) -> Result<(), AskError> {
        let (key, to, payload) = self.encode(key, message)?;
        self.send_tell(to, payload, &typed_name::<M>(&key)).await
    }

    /// Like [`Idempotent::ask`], with the arguments of [`Client::ask_raw`].
    pub fn ask_raw<'a>(
        &'a self,
        to: impl Into<Recipient>,
        payload: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, AskError>> {
        let to: Recipient = to.into();
        Box::pin(async move {
            let name = raw_name(to);
            self.send(Kind::Ask, to, payload.to_vec(), &name).await?.reply(&name, |reply| Ok(reply.to_vec())).await
        })
    }

    /// Like [`Idempotent::tell`], with the arguments of [`Client::tell_raw`].
    pub fn tell_raw<'a>(&'a self, to: impl Into<Recipient>, payload: &'a [u8]) -> BoxFuture<'a, Result<(), AskError>> {
        let to: Recipient = to.into();
        Box::pin(async move { self.send_tell(to, payload.to_vec(), &raw_name(to)).await })
    }

    fn encode<M: MessageOf>(&self, key: impl AsKey, message: M) -> Result<(FullKey, Recipient, Vec<u8>), Error> {
        let key = full_key::<M, _>(key)?;
        let payload = encode(Some(&key), &message);
        let to = self.client.typed::<M>(&key)?;
        Ok((key, to, payload))
    }

    /// Sends a batch of asks or tells to actors of one type. Calls `each` with the outcomes in order, and sends no further rows once it
    /// fails. Nothing is sent if the key was used for another batch of that type.
    #[doc(hidden)]
    pub async fn many(
        &self,
        kind: Kind,
        schema: &Schema,
        messages: &(dyn Messages + Sync),
        each: impl FnMut(Result<Vec<u8>, AskError>) -> Result<(), AskError>,
    ) -> Result<(), AskError> {
        let began = Instant::now();
        check_key(&self.key).map_err(invalid)?;
        // No user's key begins with a control character.
        let prefix = [&[0][..], &digest(Tenant::DEFAULT, ActorId::default(), self.key.as_bytes())].concat();
        let rows = (0..messages.rows()).map(|row| encode_row(messages, row));
        let hash = batch_hash(kind, schema, rows.map(|(to, message)| (to.id, message)));
        let holder = Key(u64::from_le_bytes(*prefix.last_chunk().expect("a digest has 16 bytes")));
        let holder = Recipient::from(ActorId::new(schema.type_id(), holder));
        self.claim(holder, &prefix, hash, began).await?;
        // The rows are on other devices, so a crash could otherwise keep them and lose the claim.
        let of_holder = shards_of([holder.key].into_iter());
        let durable = timeout_at(began + self.deadline, self.client.shared().until_shards_durable(&of_holder)).await;
        durable.map_err(|_| self.client.late(batch_name(), self.deadline))?;
        let lost_before = self.client.stats().unconfirmed;
        let mut outcome = self.send_rows(kind, &prefix, messages, began, each).await;
        if outcome.is_ok() && kind == Kind::Tell {
            let shards = shards_of((0..messages.rows()).map(|row| messages.to(row).0.key));
            let name = || "the devices that commit the batch".into();
            outcome = self.commit(schema.type_id(), &shards, (Instant::now(), lost_before), &name).await;
        }
        if began.elapsed() > CLAIM_RENEWAL_AFTER {
            // The client resends the claim if necessary, and its answer changes nothing.
            let _ = self.push(Trailer { key: &prefix, kind: CLAIM }, holder, hash.into(), began, &batch_name).await;
        }
        outcome
    }

    /// Stores the hash of a batch under its key, in the shard of `holder`.
    async fn claim(&self, holder: Recipient, key: &[u8], hash: BatchHash, began: Instant) -> Result<(), AskError> {
        let mut asked = self.push(Trailer { key, kind: CLAIM }, holder, hash.into(), began, &batch_name).await?;
        match asked.reply(&batch_name, |_| Ok(())).await {
            Err(error) if error.code() == Code::IdempotencyKeyReused => Err(refusal(error.code(), OTHER_BATCH).into()),
            outcome => outcome,
        }
    }

    /// Sends each row with a key that consists of `prefix` and the row's number.
    async fn send_rows(
        &self,
        kind: Kind,
        prefix: &[u8],
        messages: &(dyn Messages + Sync),
        began: Instant,
        mut each: impl FnMut(Result<Vec<u8>, AskError>) -> Result<(), AskError>,
    ) -> Result<(), AskError> {
        let (mut rows, mut in_flight) = (0..messages.rows(), VecDeque::new());
        loop {
            while in_flight.len() < ROWS_IN_FLIGHT
                && !messages.is_halted()
                && let Some(row) = rows.next()
            {
                let (to, payload) = encode_row(messages, row);
                let key = [prefix, &(row as u64).to_le_bytes()].concat();
                let since = if row == 0 { began } else { Instant::now() };
                in_flight
                    .push_back((to, self.push(Trailer { key: &key, kind }, to, payload, since, &raw_name(to)).await));
            }
            match in_flight.pop_front() {
                Some((to, Ok(mut asked))) => each(asked.reply(&raw_name(to), |reply| Ok(reply.to_vec())).await)?,
                Some((_, Err(error))) => each(Err(error))?,
                None => return Ok(()),
            }
        }
    }

    async fn send_tell(&self, to: Recipient, payload: Vec<u8>, name: &impl Fn() -> String) -> Result<(), AskError> {
        let (began, lost_before) = (Instant::now(), self.client.stats().unconfirmed);
        self.send(Kind::Tell, to, payload, name).await?.reply(name, |_| Ok(())).await?;
        self.commit(to.type_id, &shards_of([to.key].into_iter()), (began, lost_before), name).await
    }

    /// Waits until the admitted tells to these shards are durable, unless their type is `fast`. The deadline counts from `began`.
    /// `lost_before` is the client's count of lost tells before these were sent.
    async fn commit(
        &self,
        of: TypeId,
        shards: &BTreeSet<u16>,
        (began, lost_before): (Instant, u64),
        name: &impl Fn() -> String,
    ) -> Result<(), AskError> {
        let shared = self.client.shared();
        if !shared.outbox.lock().is_committed(of) {
            return Ok(());
        }
        let durable = timeout_at(began + self.deadline, shared.until_shards_durable(shards)).await;
        durable.map_err(|_| self.client.late(name(), self.deadline))?;
        if self.client.stats().unconfirmed == lost_before {
            Ok(())
        } else {
            Err(AskError::ConnectionLost { actor: name() })
        }
    }

    async fn send(
        &self,
        kind: Kind,
        to: Recipient,
        payload: Vec<u8>,
        name: &impl Fn() -> String,
    ) -> Result<Asked, AskError> {
        let began = Instant::now();
        check_key(&self.key).map_err(invalid)?;
        self.push(Trailer { key: self.key.as_bytes(), kind }, to, payload, began, name).await
    }

    /// Sends a message whose deadline counts from `began`.
    async fn push(
        &self,
        trailer: Trailer<'_>,
        to: Recipient,
        mut payload: Vec<u8>,
        began: Instant,
        name: &impl Fn() -> String,
    ) -> Result<Asked, AskError> {
        let (shared, limit, size) = (self.client.shared(), self.deadline, payload.len());
        trailer.append(&mut payload);
        let extra = Extra { bytes: trailer.bytes(), is_tell: trailer.kind == Kind::Tell };
        let push = || shared.try_ask_as(Kind::Keyed, to, size, extra, |room| room.copy_from_slice(&payload));
        let late = |_| self.client.late(name(), limit);
        let ticket = timeout_at(began + limit, shared.when_room(push)).await.map_err(late)??;
        Ok(Asked { client: self.client.clone(), ticket: Some(ticket), deadline: began + limit, limit })
    }
}

fn batch_name() -> String {
    "the device that stores the batch's idempotency key".into()
}

fn raw_name(to: Recipient) -> impl Fn() -> String {
    move || format!("{to:?}")
}
