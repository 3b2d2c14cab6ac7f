//! Batches of messages whose types are known only by their schemas, for bindings to other languages.
//!
//! A batch behaves like single messages, but takes the client's locks once for many of them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::Recipient;
use ringhold_actor::id::shard_of;
use ringhold_actor::message::{Kind, VALUE_BYTES_MAX};
use ringhold_actor::schema::Type;
use ringhold_wire::wire::ASKS_MAX;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout, timeout_at};

use super::asked::not_handled;
use super::asks::Ticket;
use super::many::{LIMIT_MAX, window_max};
use super::traces::said;
use super::{AskError, Client, Error, Shared, WINDOW};

/// The most messages that are pushed under one lock, so that other senders get their turn.
const AT_ONCE: usize = 2_048;
/// Likewise, the size of the layouts that are packed under one lock.
const PACKED_AT_ONCE_BYTES: usize = 4 << 20;
/// A batch exceeds [`WINDOW`] only while its client has fewer asks in flight than this. That leaves slots for a second batch and
/// for single asks.
const WIDE_WINDOW: u32 = ASKS_MAX / 8 * 5;
/// The window widens only while answers take less than this, and less than a 16th of their time limit. With slower handlers, more
/// asks would only wait in a queue and risk their deadlines.
const QUICK_ANSWER: Duration = Duration::from_millis(200);

/// The messages of a batch, numbered from 0. Its methods run under the client's locks: they must not wait or use the client.
pub trait Messages: Sync {
    /// Returns the number of messages.
    fn rows(&self) -> usize;

    /// Returns the actor that a message is for, and the message's size in bytes.
    fn to(&self, row: usize) -> (Recipient, usize);

    /// Writes a message into `payload`, which is zeroed, in the layout of its type.
    fn write(&self, row: usize, payload: &mut [u8]);

    /// Returns a message in its packed form, if its layout has one. That replaces [`Messages::write`].
    #[doc(hidden)]
    fn packed(&self, _row: usize) -> Option<Vec<u8>> {
        None
    }

    /// Returns the layout of the replies, if it is known. Large replies narrow the window of asks.
    #[doc(hidden)]
    fn reply_type(&self) -> Option<&Type> {
        None
    }

    /// Returns whether the batch ends early: the asks in flight are still answered, and no further ones are sent.
    #[doc(hidden)]
    fn is_halted(&self) -> bool {
        false
    }

    /// Returns the name of a message's receiver, for errors.
    fn name(&self, row: usize) -> String {
        format!("{:?}", self.to(row).0)
    }
}

/// Returns a row's receiver, and its message as it is sent.
pub(super) fn encode_row(messages: &(impl Messages + ?Sized), row: usize) -> (Recipient, Vec<u8>) {
    let (to, size) = messages.to(row);
    let plain = || {
        let mut payload = vec![0; size];
        messages.write(row, &mut payload);
        payload
    };
    (to, messages.packed(row).unwrap_or_else(plain))
}

/// Why a batch ended early.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{error} (the first {sent} messages of the batch were sent, the others were not)")]
pub struct BatchError {
    /// The first row that was not sent.
    pub sent: usize,
    /// Why that row was not sent.
    pub error: Error,
}

/// The offsets of a producer's batch.
#[derive(Clone, Copy)]
pub(super) enum Offsets<'a> {
    From(u64),
    Each(&'a [u64]),
}

impl Offsets<'_> {
    #[inline(always)]
    pub fn of(self, row: usize) -> u64 {
        match self {
            Offsets::From(first) => first + row as u64,
            Offsets::Each(offsets) => offsets[row],
        }
    }
}

impl Client {
    /// Tells all of these messages, in order, as [`Client::tell_raw`] does. Dropping the future sends no further ones.
    ///
    /// # Errors
    /// The same as for [`Client::tell`].
    pub async fn tell_many(&self, messages: &impl Messages) -> Result<(), BatchError> {
        self.tell_rows(messages, 0, None, |_| {}).await.map_err(|ended| match ended.sent {
            0 => ended,
            sent => BatchError { sent, error: ended.error.after_sending() },
        })
    }

    /// Tells the rows from `sent` on, as a producer if they have `offsets`. `progress` receives the first row that is not sent yet.
    pub(super) async fn tell_rows(
        &self,
        messages: &impl Messages,
        mut sent: usize,
        offsets: Option<Offsets<'_>>,
        mut progress: impl FnMut(usize),
    ) -> Result<(), BatchError> {
        let shared = self.shared();
        while sent < messages.rows() {
            let told = shared.when_room(|| shared.push_many(messages, sent, AT_ONCE, offsets, None, false));
            let told = shared.unless_stuck(|outbox| vec![outbox.routes.of(messages.to(sent).0.key)], told).await;
            sent += told.map_err(|error| BatchError { sent, error })?;
            progress(sent);
            yield_now().await;
        }
        Ok(())
    }

    /// Asks all of these messages, and passes each row with its answer to `each`, in order, as [`Client::ask_raw`] returns it. [`WINDOW`]
    /// asks are in flight, and up to 10,240 while answers are quick, so that some run while others are committed.
    ///
    /// Each ask times out `limit` after it is sent. `each` runs under a lock of the client, so it must not wait or use
    /// the client. Dropping the future abandons the asks in flight and sends no further ones.
    ///
    /// # Errors
    /// If a message cannot be sent, or finds no room within `limit`. `each` has then had all rows before it.
    pub async fn ask_many(
        &self,
        messages: &impl Messages,
        limit: Duration,
        mut each: impl FnMut(usize, Result<&[u8], AskError>),
    ) -> Result<(), BatchError> {
        let (shared, limit) = (self.shared(), limit.min(LIMIT_MAX));
        let reply_bytes = messages.reply_type().map_or(Some(0), |of| (!of.grows()).then(|| of.size()));
        let mut window = Window { shared, answered: 0, asks: VecDeque::new(), extra: 0, reply_bytes };
        while window.answered < messages.rows() {
            let Some(&(_, deadline)) = window.asks.front() else {
                if messages.is_halted() {
                    break;
                }
                let sent = window.answered;
                let pushed = timeout(limit, shared.when_room(|| window.fill(messages, limit))).await;
                let pushed = pushed.unwrap_or_else(|_| {
                    let outbox = shared.outbox.lock();
                    Err(outbox.stuck(outbox.routes.of(messages.to(sent).0.key), limit))
                });
                pushed.map_err(|error| BatchError { sent, error })?;
                continue;
            };
            // An error that lasts comes again once the window is empty.
            while !messages.is_halted()
                && let Ok(Some(_)) = window.fill(messages, limit)
            {}
            let before = window.answered;
            if timeout_at(deadline, poll_fn(|cx| window.pass_on(cx, messages, &mut each))).await.is_err() {
                let row = window.give_up_first();
                each(row, Err(self.late(messages.name(row), limit)));
            }
            let is_quick = Instant::now() + limit < deadline + QUICK_ANSWER.min(limit / 16);
            window.extra = if is_quick { window.extra + window.answered - before } else { 0 };
            shared.wake_for_room();
            yield_now().await;
        }
        Ok(())
    }
}

/// The asks of a batch that are in flight. Dropping the window abandons them.
struct Window<'a> {
    shared: &'a Shared,
    /// The row of the first ask.
    answered: usize,
    /// The ticket and the deadline of each ask.
    asks: VecDeque<(Ticket, Instant)>,
    /// How far the window may exceed [`WINDOW`]: the number of quick answers since the last slow one.
    extra: usize,
    /// The size of the replies' layout or, if that grows, of the largest reply so far.
    reply_bytes: Option<usize>,
}

impl Window<'_> {
    /// Sends further asks. Returns how many, or `None` if there is no room or nothing to send.
    fn fill(&mut self, messages: &impl Messages, limit: Duration) -> Result<Option<usize>, Error> {
        let (next, is_wide) = (self.answered + self.asks.len(), self.asks.len() >= WINDOW);
        let window = (WINDOW + if is_wide { self.extra } else { 0 })
            .min(window_max(self.reply_bytes.unwrap_or(VALUE_BYTES_MAX)));
        let room = window.saturating_sub(self.asks.len());
        let deadline = Instant::now() + limit;
        let mut begun = |ticket| self.asks.push_back((ticket, deadline));
        self.shared.push_many(messages, next, room.min(AT_ONCE), None, Some(&mut begun), is_wide)
    }

    /// Passes on answers up to the first that is missing. It is ready if there was any.
    fn pass_on(
        &mut self,
        cx: &mut Context<'_>,
        messages: &impl Messages,
        each: &mut impl FnMut(usize, Result<&[u8], AskError>),
    ) -> Poll<()> {
        let mut asks = self.shared.asks.lock();
        let mut passed = Poll::Pending;
        while let Some(&(ticket, _)) = self.asks.front() {
            let row = self.answered;
            let answer = asks.poll(ticket, cx, |header, payload| match header.kind() {
                Some(Kind::Reply) => {
                    self.reply_bytes = self.reply_bytes.max(Some(payload.len()));
                    each(row, Ok(payload))
                }
                _ => each(row, Err(not_handled(header, payload, messages.name(row)))),
            });
            if answer.is_pending() {
                break;
            }
            self.asks.pop_front();
            self.answered += 1;
            passed = answer;
        }
        passed
    }

    /// Abandons the first ask, and returns its row.
    fn give_up_first(&mut self) -> usize {
        let (ticket, _) = self.asks.pop_front().expect("only an ask in flight can be late");
        self.shared.asks.lock().abandon(ticket);
        self.answered += 1;
        self.answered - 1
    }
}

impl Drop for Window<'_> {
    fn drop(&mut self) {
        while !self.asks.is_empty() {
            self.give_up_first();
        }
        self.shared.wake_for_room();
    }
}

impl Shared {
    /// Pushes up to `most` messages from row `first` on: asks if `begun` takes their tickets, tells otherwise. Returns how many, or
    /// `None` for none. `is_wide` means that the asks exceed their batch's [`WINDOW`].
    fn push_many(
        &self,
        messages: &impl Messages,
        first: usize,
        most: usize,
        offsets: Option<Offsets<'_>>,
        begun: Option<&mut dyn FnMut(Ticket)>,
        is_wide: bool,
    ) -> Result<Option<usize>, Error> {
        let (heard, said) = (Hlc(self.heard.load(Relaxed)), said());
        let (mut pushed, mut woken) = (0, Vec::new());
        let mut outbox = self.outbox.lock();
        let mut asking = begun.map(|begun| (self.asks.lock(), begun));
        let most = match &mut asking {
            // Nodes retain all replies after an ask that still waits. When shards move, those could displace unread ones.
            Some((asks, _)) if is_wide => most.min((WIDE_WINDOW as usize).saturating_sub(asks.unsettled())),
            _ => most,
        };
        let kind = if asking.is_some() { Kind::Ask } else { Kind::Tell };
        let mut packed_bytes = 0;
        for row in first..messages.rows().min(first + most) {
            let (to, size) = messages.to(row);
            let shard = shard_of(to.key) as u16;
            let index = outbox.routes.of_shard(shard);
            let out = &outbox.links[index];
            if is_wide && !out.link.is_wide.load(Relaxed) {
                break;
            }
            let asks_max = if is_wide { out.asks_max.min(WIDE_WINDOW) } else { out.asks_max };
            if !outbox.has_room(index, to, size) || asking.as_ref().is_some_and(|(asks, _)| !asks.has_room(asks_max)) {
                if pushed == 0 {
                    outbox.check(to, size)?;
                }
                break;
            }
            let packed = messages.packed(row);
            if let Some(packed) = &packed {
                packed_bytes += size.max(packed.len());
                match outbox.check(to, packed.len()) {
                    Err(_) if pushed > 0 => break,
                    checked => checked?,
                }
            }
            let size = packed.as_ref().map_or(size, Vec::len);
            let write = |payload: &mut [u8]| match &packed {
                Some(packed) => payload.copy_from_slice(packed),
                None => messages.write(row, payload),
            };
            let wakes = match offsets {
                Some(offsets) => outbox.push_produced(index, (to, size), offsets.of(row), write),
                None => outbox.push(index, (to, size), kind, heard, said, write),
            };
            if let Some((asks, begun)) = &mut asking {
                begun(asks.begin(asks_max, outbox.pushed, shard).expect("there was room just now"));
            }
            let link = &outbox.links[index].link;
            if wakes && !woken.iter().any(|woken| Arc::ptr_eq(woken, link)) {
                woken.push(link.clone());
            }
            pushed += 1;
            if packed_bytes >= PACKED_AT_ONCE_BYTES {
                break;
            }
        }
        drop((asking, outbox));
        woken.iter().for_each(|link| link.writer.notify_one());
        Ok((pushed > 0).then_some(pushed))
    }
}
