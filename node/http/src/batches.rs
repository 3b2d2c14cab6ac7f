//! Many messages to the actors of one type, as JSON lines or as a JSON array. All are checked before any is sent.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::{FullKey, Key, Recipient, TypeId};
use ringhold_actor::json::parse;
use ringhold_actor::message::{Kind as MessageKind, Reason};
use ringhold_actor::schema::Type;
use ringhold_client::client::dynamic::{Session, key_from_json};
use ringhold_client::client::{AskError, BatchError, Code, Messages};
use ringhold_wire::wire::ActorType;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value, json};

use super::body::{self, JSON, JSON_LINES, Request, Response};
use super::caller::Caller;
use super::error::Error;
use super::{actors, idempotency};

/// How many lines are converted before other requests get their turn.
const LINES_AT_ONCE: usize = 256;

/// A request keeps all of its messages and replies in memory.
const BINARY_BYTES_MAX: usize = 512 << 20;

const FORM: &str = r#"write {"key": "alice", "message": …} on each line, or an array of such objects"#;

pub async fn tell(caller: &Caller, mut request: Request, type_name: &str) -> Result<Response, Error> {
    let (text, limit, query) = actors::read(caller, &mut request, actors::OF_BATCH).await?;
    let (session, limit) = caller.cluster.present_session(limit).await?;
    query.names(&session.names)?;
    let found = session.find(type_name)?;
    let batch = Batch::parse(&session, found, &text).await?;
    let sent = actors::sent(json!({"type": type_name, "count": batch.rows()}));
    if let Some(sender) = idempotency::sender(&request, &session.client, limit)? {
        let mut admitted = 0_usize;
        let mut has_row_failed = false;
        let count = |outcome: Result<_, _>| {
            admitted += usize::from(outcome.is_ok());
            has_row_failed = outcome.is_err();
            outcome.map(drop)
        };
        let told = sender.many(MessageKind::Tell, &found.schema, &batch, count).await;
        return told.map(|()| sent).map_err(|error| {
            if has_row_failed {
                actors::named(error, found, &batch.keys[admitted].0).with("index", admitted)
            } else {
                Error::from(error).with("index", 0)
            }
        });
    }
    let told = async {
        session.client.tell_many(&batch).await.map_err(|ended| match ended.sent {
            0 => ended.error.into(),
            _ => Error::coded(Code::ConnectionLost, ended.to_string()),
        })
    };
    let keys: Vec<Key> = batch.keys.iter().map(|(key, _)| key.key).collect();
    actors::flushed(&session.client, &keys, limit, told).await?;
    Ok(sent)
}

/// Answers each message, in their order, in the form of the request, and with the key as it was sent.
pub async fn ask(caller: &Caller, mut request: Request, type_name: &str) -> Result<Response, Error> {
    let (text, limit, query) = actors::read(caller, &mut request, actors::OF_BATCH).await?;
    let (session, limit) = caller.cluster.present_session(limit).await?;
    let (found, names) = (session.find(type_name)?.clone(), query.names(&session.names)?);
    let batch = Batch::parse(&session, &found, &text).await?;
    check_size("replies could take", batch.rows() * batch.reply.size())?;
    let mut answers = Vec::with_capacity(batch.rows());
    let mut push = |answer: Result<Vec<u8>, AskError>| {
        batch.reply_bytes.fetch_add(answer.as_ref().map_or(0, Vec::len), Relaxed);
        answers.push(answer);
    };
    if let Some(sender) = idempotency::sender(&request, &session.client, limit)? {
        let keep = |answer| {
            push(answer);
            Ok(())
        };
        sender.many(MessageKind::Ask, &found.schema, &batch, keep).await?;
    } else {
        match session.client.ask_many(&batch, limit, |_, answer| push(answer.map(<[u8]>::to_vec))).await {
            Ok(()) => {}
            Err(BatchError { sent: 0, error }) => return Err(error.into()),
            Err(BatchError { error, .. }) => answers.resize(batch.rows(), Err(error.into())),
        }
    }
    let unsent = |row| AskError::NotHandled {
        actor: batch.name(row),
        reason: Reason::TooLarge,
        text: "it was not sent, because the replies before it exceed 512 MiB: send it in another request".into(),
    };
    answers.extend((answers.len()..batch.rows()).map(unsent).map(Err));
    let (content_type, [start, separator, end]) =
        if batch.is_array { (JSON, ["[", ",\n", "]\n"]) } else { (JSON_LINES, ["", "\n", "\n"]) };
    Ok(body::streamed(content_type, move |writer| async move {
        let mut before = start;
        for (keys, answers) in batch.keys.chunks(LINES_AT_ONCE).zip(answers.chunks(LINES_AT_ONCE)) {
            let line = |((key, sent), answer): (&(FullKey, Value), &Result<Vec<u8>, _>)| {
                let line = match actors::reply(&names, &found, key, answer.as_deref()) {
                    Ok(reply) => json!({"key": sent, "reply": reply}),
                    Err(error) => json!({"key": sent, "error": error.to_json()}),
                };
                format!("{}{line}", std::mem::replace(&mut before, separator))
            };
            let chunk: String = keys.iter().zip(answers).map(line).collect();
            writer.write(chunk).await?;
        }
        match (batch.rows(), batch.is_array) {
            (0, false) => Ok(()),
            (0, true) => writer.write("[]\n").await,
            _ => writer.write(end).await,
        }
    }))
}

fn check_size(what: &str, bytes: usize) -> Result<(), Error> {
    if bytes <= BINARY_BYTES_MAX {
        return Ok(());
    }
    let why =
        format!("the batch's {what} more than 512 MiB in binary: split it into several requests. Nothing was sent");
    Err(Error::new(super::error::Kind::TooLarge, why))
}

/// Messages as they are sent.
struct Batch {
    type_id: TypeId,
    /// Each message's key, and how the request wrote it.
    keys: Vec<(FullKey, Value)>,
    /// The concatenated payloads, and where each begins. The last offset is their end.
    payloads: Vec<u8>,
    offsets: Vec<usize>,
    reply: Type,
    /// The size of the replies so far. The size of a reply that grows is not known beforehand.
    reply_bytes: AtomicUsize,
    is_array: bool,
}

impl Batch {
    /// Reads all messages. The error is about the first that is wrong.
    async fn parse(session: &Session, found: &ActorType, text: &str) -> Result<Batch, Error> {
        let is_array = text.trim_start().starts_with('[');
        let mut batch = Batch {
            type_id: found.type_id,
            keys: Vec::new(),
            payloads: Vec::new(),
            offsets: vec![0],
            reply: found.schema.reply.clone(),
            reply_bytes: AtomicUsize::new(0),
            is_array,
        };
        let items: Box<dyn Iterator<Item = Item> + Send + '_> =
            if is_array { Box::new(array(text)?) } else { Box::new(sequence(text)) };
        for (index, (line, item)) in items.enumerate() {
            let (key, payload) = item.and_then(|item| parse_item(session, found, &item)).map_err(|mut error| {
                let place = line.map(|line| format!(" in line {line}")).unwrap_or_default();
                error.message = format!("nothing was sent, because of message {}{place}: {}", index + 1, error.message);
                line.into_iter().fold(error.with("index", index), |error, line| error.with("line", line))
            })?;
            batch.keys.push(key);
            batch.payloads.extend(payload);
            batch.offsets.push(batch.payloads.len());
            check_size("messages take", batch.payloads.len())?;
            if batch.rows().is_multiple_of(LINES_AT_ONCE) {
                tokio::task::yield_now().await;
            }
        }
        Ok(batch)
    }
}

/// A value of a batch, with the line in which it begins unless the batch is an array.
type Item = (Option<usize>, Result<Value, Error>);

fn array(text: &str) -> Result<impl Iterator<Item = Item> + use<>, Error> {
    match parse(text).map_err(not_json)? {
        Value::Array(items) => Ok(items.into_iter().map(|item| (None, Ok(item)))),
        _ => Err(Error::invalid(FORM)),
    }
}

/// Splits text into JSON values. They need no line breaks between them, which `curl -d @FILE` removes.
fn sequence(text: &str) -> impl Iterator<Item = Item> {
    let mut values = Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut line, mut counted, mut end) = (1_usize, 0_usize, 0_usize);
    std::iter::from_fn(move || {
        let skipped = values.next()?;
        let start = text.len() - text[end..].trim_start_matches([' ', '\t', '\r', '\n']).len();
        line += text[counted..start].matches('\n').count();
        (counted, end) = (start, values.byte_offset());
        Some((Some(line), skipped.and_then(|_| parse(&text[start..end])).map_err(not_json)))
    })
}

fn not_json(why: serde_json::Error) -> Error {
    Error::invalid(format!("the body is not valid JSON ({why}): {FORM}"))
}

fn parse_item(session: &Session, found: &ActorType, item: &Value) -> Result<((FullKey, Value), Vec<u8>), Error> {
    let (Some(key), Some(message), Some(2)) =
        (item.get("key"), item.get("message"), item.as_object().map(|all| all.len()))
    else {
        return Err(Error::invalid(format!("expected an object with exactly `key` and `message`: {FORM}")));
    };
    let full = key_from_json(found, key)?;
    let payload = session.encode(found, &full, message)?;
    Ok(((full, key.clone()), payload))
}

impl Messages for Batch {
    fn rows(&self) -> usize {
        self.keys.len()
    }

    fn to(&self, row: usize) -> (Recipient, usize) {
        (self.keys[row].0.recipient(self.type_id), self.offsets[row + 1] - self.offsets[row])
    }

    fn reply_type(&self) -> Option<&Type> {
        Some(&self.reply)
    }

    fn is_halted(&self) -> bool {
        self.reply_bytes.load(Relaxed) > BINARY_BYTES_MAX
    }

    fn write(&self, row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&self.payloads[self.offsets[row]..self.offsets[row + 1]]);
    }
}
