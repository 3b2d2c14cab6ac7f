//! Many actors at once: telling all of them, waiting for all of them, and running them in step.
//!
//! Keys come from an iterator and are taken as there is room, so the client's memory does not grow with their number.

use std::time::Duration;

use ringhold_actor::actor::MessageOf;
use ringhold_actor::id::{AsKey, FullKey, Key};
use ringhold_actor::message::Reason;
use ringhold_wire::backoff::Backoff;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{AskError, Asks, Client, Error, Reply, full_key, typed_name};

/// How many asks a call for many actors keeps in flight: a quarter of a node's limit for one client.
pub const WINDOW: usize = 4_096;
/// The size of the layouts of the replies that a call waits for at a time. Further asks would only use up their time in a queue.
const WINDOW_BYTES: usize = 64 << 20;
/// The pauses between the polls of [`Client::wait_until`].
const POLL_BACKOFF: Backoff = Backoff { first: Duration::from_millis(1), longest: Duration::from_millis(100) };
/// A longer limit counts as this one, which every clock can add.
pub(super) const LIMIT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Returns the largest window for asks whose replies have a layout of this size.
pub(super) fn window_max(reply_bytes: usize) -> usize {
    WINDOW_BYTES.div_ceil(reply_bytes.max(1))
}

/// Why a call for many actors failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ManyError {
    /// At least one ask failed. The remaining actors were still asked.
    #[error("{error}{}", others_text(*others))]
    Failed {
        /// The first actor whose ask failed.
        key: Key,
        /// Why it failed. Its code describes only this ask: repeating the whole call repeats the others.
        error: AskError,
        /// How many later asks failed too.
        others: u64,
    },
    /// This actor is the first that had not finished at the limit. Actors far behind it may not have been sent anything.
    #[error("{actor} has not finished within {} ms. It may still do so", limit.as_millis())]
    Late {
        /// The actor's key.
        key: Key,
        /// The actor's type and key, as text.
        actor: String,
        /// The call's time limit.
        limit: Duration,
    },
    /// All actors have handled the message of a step, but the cluster had not settled at the time limit.
    #[error(
        "all actors have begun the step, but the cluster has not settled within {} ms ({queued} messages are queued). \
         `ringhold actor busy` lists the busy actors, and `ringhold cluster status` the nodes that are down",
        limit.as_millis()
    )]
    Unsettled {
        /// How many messages were still queued.
        queued: u64,
        /// The call's time limit.
        limit: Duration,
    },
    /// The client could not send, or could not ask a node.
    #[error(transparent)]
    Client(#[from] Error),
}

impl ManyError {
    /// Returns the key of the actor that failed or is late, if it is one actor.
    pub fn key(&self) -> Option<Key> {
        match self {
            ManyError::Failed { key, .. } | ManyError::Late { key, .. } => Some(*key),
            ManyError::Unsettled { .. } | ManyError::Client(_) => None,
        }
    }
}

fn others_text(others: u64) -> String {
    match others {
        0 => String::new(),
        1 => "; 1 more actor failed".into(),
        _ => format!("; {others} more actors failed"),
    }
}

/// The time that one call has.
#[derive(Clone, Copy)]
struct Deadline {
    at: Instant,
    limit: Duration,
}

impl Deadline {
    fn after(limit: Duration) -> Deadline {
        let limit = limit.min(LIMIT_MAX);
        Deadline { at: Instant::now() + limit, limit }
    }

    fn left(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    fn missed_by<M: MessageOf>(self, key: &FullKey) -> ManyError {
        ManyError::Late { key: key.key, actor: typed_name::<M>(key)(), limit: self.limit }
    }
}

impl Client {
    /// Tells each of these actors the message that `message` makes of its key, and then [flushes](Client::flush).
    ///
    /// An actor exists from its first message on, so this also starts them. It does not wait for the handlers: [`Client::settle`] does.
    ///
    /// # Errors
    /// The same as for [`Client::tell`] and [`Client::flush`]. Earlier actors may have received their messages.
    pub async fn tell_all<M: MessageOf, K: AsKey + Copy>(
        &self,
        keys: impl IntoIterator<Item = K>,
        mut message: impl FnMut(K) -> M,
    ) -> Result<(), Error> {
        for (sent, key) in keys.into_iter().enumerate() {
            self.tell(key, message(key)).await.map_err(|error| if sent > 0 { error.after_sending() } else { error })?;
        }
        self.flush().await.map_err(Error::after_sending)
    }

    /// Asks all of these actors, and passes their replies to `each`, in the order of the keys. Returns once all have replied.
    ///
    /// `limit` is for the whole call. At most [`WINDOW`] asks are in flight, so an actor must not keep its ask until one further
    /// behind has been asked.
    ///
    /// # Errors
    /// [`ManyError::Failed`] once all others have replied; [`ManyError::Late`] at the limit.
    pub async fn ask_all<M: MessageOf, K: AsKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        message: M,
        limit: Duration,
        mut each: impl FnMut(Key, Reply<M>),
    ) -> Result<(), ManyError> {
        self.ask_each(keys, message, Deadline::after(limit), |key, reply| reply.map(|reply| each(key.key, reply))).await
    }

    /// Runs one step of a simulation: sends all of these actors the message, and returns once all have handled it, and all that they
    /// have sent each other for it. So no message of one step arrives in the next.
    ///
    /// An actor need not reply. One that keeps its ask has finished when it answers. The step then
    /// [settles](Client::settle), so it also waits for actors that have nothing to do with it, and does not wait for timers.
    ///
    /// # Errors
    /// The same as for [`Client::ask_all`], and [`ManyError::Unsettled`]. A fault in a message between actors becomes a
    /// dead letter, and is not an error here.
    pub async fn step<M: MessageOf, K: AsKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        message: M,
        limit: Duration,
    ) -> Result<(), ManyError> {
        let deadline = Deadline::after(limit);
        let is_handled = |_: &FullKey, reply: Result<Reply<M>, AskError>| match reply {
            Err(error) if error.reason() != Some(Reason::NoReply) || error.detail().failed_at.is_some() => Err(error),
            _ => Ok(()),
        };
        self.ask_each(keys, message, deadline, is_handled).await?;
        match self.settle(deadline.left()).await.map_err(Error::after_sending)? {
            settled if settled.settled => Ok(()),
            busy => Err(ManyError::Unsettled { queued: busy.queued, limit: deadline.limit }),
        }
    }

    /// Waits until all of these actors are done: asks each again and again, until `is_done` accepts its reply.
    ///
    /// An actor that is done is not asked again. The message should change nothing.
    ///
    /// # Errors
    /// [`ManyError::Failed`] if an ask fails; [`ManyError::Late`] with an actor that is not done at the limit.
    pub async fn wait_until<M: MessageOf, K: AsKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        message: M,
        limit: Duration,
        mut is_done: impl FnMut(Reply<M>) -> bool,
    ) -> Result<(), ManyError> {
        let deadline = Deadline::after(limit);
        let mut keys = keys.into_iter().fuse();
        let (mut open, mut polls) = (Vec::new(), 0u32);
        loop {
            let mut asked = std::mem::take(&mut open);
            let room = WINDOW - asked.len();
            for key in keys.by_ref().take(room) {
                asked.push(full_key::<M, K>(key)?);
            }
            if asked.is_empty() {
                return Ok(());
            }
            let note = |key: &FullKey, reply: Result<Reply<M>, AskError>| {
                open.extend((!is_done(reply?)).then(|| key.clone()));
                Ok(())
            };
            let answered = self.ask_each(asked, message, deadline, note).await;
            match (answered, open.first()) {
                // The late actor merely had no time to reply, so blame the first unfinished one.
                (Err(ManyError::Late { .. }), Some(first)) => return Err(deadline.missed_by::<M>(first)),
                (Err(error), _) => return Err(error),
                (Ok(()), None) => {}
                (Ok(()), Some(first)) => {
                    sleep_until(deadline.at.min(Instant::now() + POLL_BACKOFF.after(polls, 0.0))).await;
                    if deadline.left().is_zero() {
                        return Err(deadline.missed_by::<M>(first));
                    }
                    polls = polls.saturating_add(1);
                }
            }
        }
    }

    /// Asks all of these actors. `judge` decides whether an answer is a failure.
    async fn ask_each<M: MessageOf, K: AsKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        message: M,
        deadline: Deadline,
        mut judge: impl FnMut(&FullKey, Result<Reply<M>, AskError>) -> Result<(), AskError>,
    ) -> Result<(), ManyError> {
        let messages = std::iter::zip(keys, std::iter::repeat(message));
        let mut asks = Asks::new(self.clone(), messages, WINDOW).within(deadline.limit);
        let mut failed = None;
        let mut has_sent = false;
        let late = loop {
            let (key, reply) = match timeout_at(deadline.at, asks.next_with_key()).await {
                Ok(Some(answer)) => answer,
                Ok(None) => break None,
                Err(_) => break Some(asks.awaited().expect("it waits only for an ask, or for room for one")),
            };
            match (judge(&key, reply), &mut failed) {
                (Ok(()), _) => {}
                (Err(AskError::NotSent(error)), _) if has_sent => return Err(error.after_sending().into()),
                (Err(AskError::NotSent(error)), _) => return Err(error.into()),
                (Err(AskError::Deadline { .. }), _) => break Some(key),
                (Err(error), None) => failed = Some((key.key, error, 0)),
                (Err(_), Some((_, _, others))) => *others += 1,
            }
            has_sent = true;
        };
        match (late, failed) {
            (None, None) => Ok(()),
            // An actor may be late because it waits for the one that failed.
            (_, Some((key, error, others))) => Err(ManyError::Failed { key, error, others }),
            (Some(key), None) => Err(deadline.missed_by::<M>(&key)),
        }
    }
}
