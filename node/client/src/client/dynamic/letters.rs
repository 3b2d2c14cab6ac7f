//! Selecting and decoding dead letters.

use ringhold_actor::id::{ActorId, FullKey, TypeId};
use ringhold_actor::schema::packed::payload::unpack;
use ringhold_actor::{json, suggest};
use ringhold_wire::labelled;
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::{ActorType, DeadLetter, LetterFilter};
use serde_json::{Value, json};

use super::{find_type, type_names};
use crate::client::admin::{DeadLetterList, ListedLetter};
use crate::client::text::{counted, detail_fields, letter_text, reason_text, reason_word};
use crate::client::{Detail, Error, Reason, invalid};

/// Parses a reason such as `no_actor` into its number.
pub fn parse_reason(word: &str) -> Result<u8, Error> {
    let reasons = Reason::ALL.map(|reason| (reason as u8, reason_word(reason as u8)));
    let wanted = word.to_ascii_lowercase().replace('-', "_");
    reasons.iter().find(|(_, known)| *known == wanted).map(|(number, _)| *number).ok_or_else(|| {
        let words = || reasons.iter().map(|(_, word)| word.as_str());
        let near = suggest::nearest(&wanted, words()).map_or(".".into(), |near| format!("; did you mean `{near}`?"));
        invalid(format!("there is no reason `{word}`{near} There are {}", suggest::list(words())))
    })
}

/// Builds a filter. `to_type` is a type's name, or its id in hexadecimal, which is how unknown types are shown.
pub fn letter_filter(to_type: Option<&str>, reason: Option<u8>, types: &[ActorType]) -> Result<LetterFilter, Error> {
    let type_id = |name: &str| match name.strip_prefix("0x").and_then(|hex| u32::from_str_radix(hex, 16).ok()) {
        Some(id) => Ok(TypeId(id)),
        None => find_type(types, name).map(|found| found.type_id),
    };
    Ok(LetterFilter { to_type: to_type.map(type_id).transpose()?, reason, ..LetterFilter::default() })
}

/// A dead letter, decoded as far as the schemas allow.
pub struct DecodedLetter {
    /// The object that `ringhold deadletter show --json` prints.
    pub json: Value,
    pub from: String,
    pub to: String,
    /// The receiver's key.
    pub key: FullKey,
    /// The message, or its size if it cannot be decoded.
    pub message: String,
    /// Why the message was not handled, for people.
    pub why: String,
}

impl DecodedLetter {
    /// Decodes a letter that `node` stores, and that is listed under `number`.
    pub fn new(node: u32, number: u64, letter: &DeadLetter, types: &[ActorType]) -> DecodedLetter {
        DecodedLetter::decode(node, number, letter, types, None)
    }

    /// `list` may have the schema of a message that is not in the layout of `types`.
    fn decode(
        node: u32,
        number: u64,
        letter: &DeadLetter,
        types: &[ActorType],
        list: Option<&DeadLetterList>,
    ) -> DecodedLetter {
        let names = type_names(types);
        let label = labelled::split(&letter.payload);
        let (schema, payload) = match label {
            Some((layout_hash, payload)) => (list.and_then(|list| list.schema(layout_hash)), payload),
            None => (types.iter().find(|of| of.type_id == letter.to_type).map(|of| &of.schema), &letter.payload[..]),
        };
        let schema = schema.filter(|_| letter.reason != Reason::WrongType as u8);
        let plain = schema.and_then(|schema| unpack(&schema.message, payload).ok()).unwrap_or_default();
        let message = schema.and_then(|schema| json::from_bytes(&schema.message, &plain, &names));
        let version = if label.is_some() { " of another version" } else { "" };
        // A message carries only its receiver's key.
        let (receiver, sender) = (letter.to(), letter.from());
        let bare = |id: ActorId| names.key_type(id.type_id).without_text(id.key);
        let to = schema.filter(|schema| plain.len() >= schema.message.size());
        let to = to
            .map_or_else(|| bare(receiver), |schema| schema.key_in_message(receiver.key, &plain))
            .with_form(letter.to_form);
        let from = if sender == receiver { to.clone() } else { bare(sender) };
        let text = |id: ActorId, key: &FullKey| {
            if id.is_client() { "a client".into() } else { format!("{} {key}", names.name(id.type_id)) }
        };
        let id = |id: ActorId, key: &FullKey| {
            (!id.is_client()).then(|| json!({"type": names.name(id.type_id), "key": key.to_json(&names)}))
        };
        let shard = receiver.key.broadcast_shard().filter(|_| sender.is_client());
        let tenant = letter.tenant.as_ref().filter(|tenant| *tenant != DEFAULT_TENANT);
        let history =
            letter.history.iter().map(|crash| json!({"at_us": crash.at_us, "host": crash.term, "how": crash.how}));
        DecodedLetter {
            json: json!({
                "number": number,
                "node": node,
                "at_us": letter.at_us,
                "sent_us": letter.hlc.us(),
                "reason": reason_word(letter.reason),
                "device": letter.device,
                "tenant": letter.tenant,
                "to": id(receiver, &to),
                "from": id(sender, &from),
                "message": message,
                "payload": hex::encode(payload),
                "other_layout": label.map(|(layout_hash, _)| format!("{layout_hash:016x}")),
                "history": history.collect::<Value>(),
            }),
            from: text(sender, &from),
            to: shard.map_or_else(
                || text(receiver, &to),
                |shard| format!("every {} in shard {shard}", names.name(letter.to_type)),
            ) + &tenant.map(|tenant| format!(" (tenant {tenant})")).unwrap_or_default(),
            message: message.map_or_else(|| counted(payload.len() as u64, "byte"), |message| message.to_string())
                + version,
            key: to,
            why: reason_text(letter.reason),
        }
    }

    /// Like [`DecodedLetter::new`], with the line and the cause of a fault.
    pub fn with_detail(
        node: u32,
        number: u64,
        letter: &DeadLetter,
        detail: &Detail,
        types: &[ActorType],
    ) -> DecodedLetter {
        DecodedLetter::new(node, number, letter, types).explained(letter.reason, detail)
    }

    /// Decodes a letter of a list.
    pub fn listed(list: &DeadLetterList, listed: &ListedLetter, types: &[ActorType]) -> DecodedLetter {
        let decoded = DecodedLetter::decode(listed.node, listed.number, &listed.letter, types, Some(list));
        decoded.explained(listed.letter.reason, &list.detail(listed))
    }

    fn explained(mut self, reason: u8, detail: &Detail) -> DecodedLetter {
        self.json.as_object_mut().expect("made as one").extend(detail_fields(detail));
        DecodedLetter { why: letter_text(reason, detail), ..self }
    }
}
