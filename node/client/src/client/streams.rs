//! Streams of many messages of one type, with backpressure.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::time::Duration;

use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::id::{AsKey, FullKey, Key};
use ringhold_actor::plain::Plain;

use super::many::window_max;
use super::{AskError, Asked, Client, Error, Reply, Tell, full_key};

/// A stream of tells of one message type, from [`Client::tells`].
pub struct Tells<M> {
    client: Client,
    messages: PhantomData<fn(M)>,
}

impl<M: MessageOf> Tells<M> {
    pub(super) fn new(client: Client) -> Tells<M> {
        Tells { client, messages: PhantomData }
    }

    /// Sends one message; waits while the node or the network is slower than this program. See [`Client::tell`].
    #[inline]
    pub fn send<K: AsKey>(&mut self, key: K, message: M) -> Tell<'_, M> {
        self.client.tell(key, message)
    }

    /// Sends one message if there is room now. Returns `Ok(false)` if there is none.
    #[inline]
    pub fn try_send(&mut self, key: impl AsKey, message: M) -> Result<bool, Error> {
        self.client.try_tell(key, message)
    }

    /// Waits as [`Client::flush`] does.
    pub async fn flush(&mut self) -> Result<(), Error> {
        self.client.flush().await
    }
}

/// A stream of asks, from [`Client::asks`].
///
/// Nothing is sent until [`Asks::next`] is called; then up to `window` asks are kept in flight. Dropping the stream
/// abandons them.
pub struct Asks<M, I> {
    client: Client,
    messages: I,
    window: usize,
    deadline: Duration,
    /// Taken from `messages` and not sent yet.
    next: Option<(FullKey, M)>,
    under_way: VecDeque<(FullKey, Result<Asked, AskError>)>,
}

impl<M, K, I> Asks<M, I>
where
    M: MessageOf,
    K: AsKey,
    I: Iterator<Item = (K, M)>,
{
    pub(super) fn new(client: Client, messages: I, window: usize) -> Asks<M, I> {
        let deadline = client.shared().options.ask_deadline;
        let window = window.clamp(1, window_max(Reply::<M>::SIZE));
        Asks { client, messages, window, deadline, next: None, under_way: VecDeque::new() }
    }

    /// Gives each ask this deadline, counted from when it is sent, in place of the client's.
    #[must_use]
    pub fn within(self, deadline: Duration) -> Asks<M, I> {
        Asks { deadline, ..self }
    }

    /// Returns the key whose reply [`Asks::next`] has begun to wait for.
    pub(super) fn awaited(&self) -> Option<FullKey> {
        self.under_way.front().map(|(key, _)| key).or(self.next.as_ref().map(|(key, _)| key)).cloned()
    }

    /// Returns the next reply, in the order of the messages, with the key that was asked; `None` after the last. For a `Text` or
    /// `Uuid` key that is its hash: see [`Asks::next_with_key`].
    ///
    /// Cancelling it loses nothing.
    pub async fn next(&mut self) -> Option<(Key, Result<Reply<M>, AskError>)> {
        self.next_with_key().await.map(|(key, reply)| (key.key, reply))
    }

    /// Like [`Asks::next`], with the text of the key.
    pub async fn next_with_key(&mut self) -> Option<(FullKey, Result<Reply<M>, AskError>)> {
        while self.under_way.len() < self.window {
            if self.next.is_none() {
                let Some((key, message)) = self.messages.next() else { break };
                match full_key::<M, K>(key) {
                    Ok(key) => self.next = Some((key, message)),
                    Err(error) => {
                        self.under_way.push_back((M::Actor::KEY.without_text(Key(0)), Err(error.into())));
                        continue;
                    }
                }
            }
            let Some((key, message)) = &self.next else { break };
            let message = *message;
            let asked = match self.client.try_send_ask(key, message, self.deadline) {
                Ok(Some(asked)) => Ok(asked),
                Err(error) => Err(error),
                Ok(None) => {
                    let room = self.client.send_ask(key, message, self.deadline);
                    match self.under_way.front_mut() {
                        None => room.await,
                        Some((_, Err(_))) => break,
                        // This stream's own asks may be using up the room, so wait for an answer too.
                        Some((first, Ok(asked))) => tokio::select! {
                            biased;
                            reply = asked.typed_reply::<M>(first) => {
                                return self.under_way.pop_front().map(|(first, _)| (first, reply));
                            }
                            asked = room => asked,
                        },
                    }
                }
            };
            self.under_way.extend(self.next.take().map(|(key, _)| (key, asked)));
        }
        let (key, asked) = self.under_way.front_mut()?;
        let reply = match asked {
            Ok(asked) => asked.typed_reply::<M>(key).await,
            Err(error) => Err(error.clone()),
        };
        self.under_way.pop_front().map(|(key, _)| (key, reply))
    }
}
