//! An ask that waits for its answer.

use std::future::poll_fn;
use std::time::Duration;

use ringhold_actor::actor::MessageOf;
use ringhold_actor::id::FullKey;
use ringhold_actor::message::{Header, Kind, Reason};
use tokio::time::{Instant, timeout_at};

use super::asks::Ticket;
use super::encoding::decode;
use super::error::AskError;
use super::{Client, Code, Reply, refusal, typed_name};

const KEY_REUSED: &str = "the message was refused: its idempotency key was already used for another message to this actor. \
                          Use a new key for each operation";
const TOO_MANY_KEYS: &str = "the message was refused: the quota for idempotency keys is full. Try again when older keys have \
                             expired, or raise `idempotency_bytes` with `ringhold cluster settings`";

/// An ask that was sent. Dropping it gives the ask up.
pub(super) struct Asked {
    pub client: Client,
    /// `None` once the answer was taken.
    pub ticket: Option<Ticket>,
    pub deadline: Instant,
    pub limit: Duration,
}

impl Asked {
    pub(super) async fn typed_reply<M: MessageOf>(&mut self, key: &FullKey) -> Result<Reply<M>, AskError> {
        let name = typed_name::<M>(key);
        let malformed = |payload: &[u8]| AskError::Reply { actor: name(), bytes: payload.len() };
        self.reply(&name, |payload| decode::<M::Actor>(payload).ok_or_else(|| malformed(payload))).await
    }

    /// Waits for the answer. Cancelling loses nothing: it can be called again.
    pub(super) async fn reply<R>(
        &mut self,
        name: &impl Fn() -> String,
        decode: impl Fn(&[u8]) -> Result<R, AskError>,
    ) -> Result<R, AskError> {
        let ticket = self.ticket.expect("an ask has its ticket until it is answered");
        let client = self.client.clone();
        let shared = client.shared();
        let answer = poll_fn(|cx| {
            shared.asks.lock().poll(ticket, cx, |header, payload| match header.kind() {
                Some(Kind::Reply | Kind::Inspected) => decode(payload),
                _ => Err(not_handled(header, payload, name())),
            })
        });
        let Ok(answer) = timeout_at(self.deadline, answer).await else {
            self.give_up();
            return Err(client.late(name(), self.limit));
        };
        self.ticket = None;
        shared.wake_for_room();
        answer
    }

    fn give_up(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.client.shared().asks.lock().abandon(ticket);
            self.client.shared().wake_for_room();
        }
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        self.give_up();
    }
}

pub(super) fn not_handled(header: &Header, payload: &[u8], actor: String) -> AskError {
    match Code::from_number(header.code()) {
        Some(Code::ConnectionLost) => AskError::ConnectionLost { actor },
        Some(code @ Code::IdempotencyKeyReused) => refusal(code, KEY_REUSED).into(),
        Some(code @ Code::TooManyIdempotencyKeys) => refusal(code, TOO_MANY_KEYS).into(),
        _ => AskError::NotHandled {
            actor,
            reason: header.reason().unwrap_or(Reason::NoReply),
            text: String::from_utf8_lossy(payload).into_owned(),
        },
    }
}

/// Whether the caller is told that the ask with this error is safe to retry.
pub(super) fn invites_retry(error: &Header) -> bool {
    not_handled(error, &[], String::new()).code().is_retry_safe()
}
