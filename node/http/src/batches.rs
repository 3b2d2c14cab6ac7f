//! Many messages to the actors of one type, as JSON lines. All lines are checked before any is sent.

use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::json::{key_to_json, parse};
use ringhold_client::client::dynamic::{Session, parse_key};
use ringhold_client::client::{BatchError, Messages};
use ringhold_wire::wire::ActorType;
use serde_json::{Value, json};

use super::actors;
use super::body::{self, JSON_LINES, Request, Response};
use super::error::{Error, Kind};
use super::server::Server;

/// How many lines are converted before other requests get their turn.
const LINES_AT_ONCE: usize = 256;

const FORM: &str = r#"write {"key": "alice", "message": …} on each line"#;

pub async fn tell(server: &Server, mut request: Request, type_name: &str) -> Result<Response, Error> {
    let (text, limit) = actors::read(server, &mut request).await?;
    let session = server.cluster.session()?;
    let batch = Batch::parse(&session, session.find(type_name)?, &text).await?;
    let told = async {
        session.client.tell_many(&batch).await.map_err(|ended| match ended.sent {
            0 => ended.error.into(),
            _ => Error::new(Kind::Lost, ended.to_string()),
        })
    };
    actors::admitted(&session.client, limit, told).await?;
    Ok(actors::sent(json!({"type": type_name, "count": batch.rows()})))
}

/// Answers with a line for each message, in their order.
pub async fn ask(server: &Server, mut request: Request, type_name: &str) -> Result<Response, Error> {
    let (text, limit) = actors::read(server, &mut request).await?;
    let session = server.cluster.session()?;
    let found = session.find(type_name)?.clone();
    let batch = Batch::parse(&session, &found, &text).await?;
    let mut answers = Vec::with_capacity(batch.rows());
    match session.client.ask_many(&batch, limit, |_, answer| answers.push(answer.map(<[u8]>::to_vec))).await {
        Ok(()) => {}
        Err(BatchError { sent: 0, error }) => return Err(error.into()),
        Err(BatchError { error, .. }) => answers.resize(batch.rows(), Err(error.into())),
    }
    Ok(body::streamed(JSON_LINES, |writer| async move {
        for (actors, answers) in batch.actors.chunks(LINES_AT_ONCE).zip(answers.chunks(LINES_AT_ONCE)) {
            let line = |(to, answer): (&ActorId, &Result<Vec<u8>, _>)| {
                let line = match actors::reply(&session, &found, to.key, answer.as_deref()) {
                    Ok(reply) => json!({"key": key_to_json(to.key), "reply": reply}),
                    Err(error) => json!({"key": key_to_json(to.key), "error": error.to_json()}),
                };
                format!("{line}\n")
            };
            writer.write(actors.iter().zip(answers).map(line).collect::<String>()).await?;
        }
        Ok(())
    }))
}

/// Messages in their binary layout.
struct Batch {
    actors: Vec<ActorId>,
    /// The concatenated payloads, each of `payload_bytes`.
    payloads: Vec<u8>,
    payload_bytes: usize,
}

impl Batch {
    /// Reads all lines that are not blank. The error is about the first that is wrong.
    async fn parse(session: &Session, found: &ActorType, text: &str) -> Result<Batch, Error> {
        let mut batch = Batch { actors: Vec::new(), payloads: Vec::new(), payload_bytes: found.schema.message.size() };
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            let (key, payload) = parse_line(session, found, line).map_err(|mut error| {
                error.message = format!("nothing was sent, because of line {number}: {}", error.message);
                error.with("line", number)
            })?;
            batch.actors.push(ActorId::new(found.type_id, key));
            batch.payloads.extend(payload);
            if batch.rows().is_multiple_of(LINES_AT_ONCE) {
                tokio::task::yield_now().await;
            }
        }
        Ok(batch)
    }
}

fn parse_line(session: &Session, found: &ActorType, line: &str) -> Result<(Key, Vec<u8>), Error> {
    let line = parse(line).map_err(|why| {
        // Each line is parsed separately, so the parser's line number would mislead.
        let why = why.to_string().replace(" at line 1 column ", " at column ");
        Error::invalid(format!("the line is not valid JSON ({why}): {FORM}"))
    })?;
    let (Some(key), Some(message), Some(2)) =
        (line.get("key"), line.get("message"), line.as_object().map(|all| all.len()))
    else {
        return Err(Error::invalid(format!("the line is not an object with exactly `key` and `message`: {FORM}")));
    };
    let key = match key {
        Value::String(text) => parse_key(text)?,
        other => {
            Key(other.as_u64().ok_or_else(|| Error::invalid("the key must be a string or a non-negative integer"))?)
        }
    };
    Ok((key, session.encode(found, message)?))
}

impl Messages for Batch {
    fn rows(&self) -> usize {
        self.actors.len()
    }

    fn to(&self, row: usize) -> (ActorId, usize) {
        (self.actors[row], self.payload_bytes)
    }

    fn write(&self, row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&self.payloads[row * self.payload_bytes..][..self.payload_bytes]);
    }
}
