//! Converts the message of a dead letter to the current version of its actor type.

use ringhold_actor::asker::TRAILER_BYTES;
use ringhold_actor::message::Reason;
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::packed::payload;
use ringhold_storage::dead_letters::DeadLetter;
use ringhold_wire::labelled::{self, label};
use ringhold_wire::wire;

/// Returns the message to send again. A forwarded ask loses its asker, which has had an error, so that a retry is a plain tell.
///
/// # Errors
/// If the bytes would be read under a layout that has not written them.
pub(super) fn message(letter: &DeadLetter, registry: &Registry) -> Result<Vec<u8>, Reason> {
    if letter.reason == Reason::WrongType {
        return Err(Reason::WrongType);
    }
    let Some(now) = registry.get(letter.header.to().type_id) else {
        return letter.layout.map_or_else(|| Ok(letter.payload.clone()), |_| Err(Reason::UnknownType));
    };
    let may_have_asker = !letter.header.from().is_client();
    let read_as = |layout| convert(now, layout, &letter.payload, may_have_asker);
    let converted = match letter.layout {
        Some(layout) => read_as(layout),
        // The client did not name its layout, which may be one from before the type was removed.
        None if letter.reason == Reason::UnknownType && !may_have_asker => None,
        // An actor's binary had the type, but had not registered it. Any version may have written the message, so all that can read it must agree.
        None if letter.reason == Reason::UnknownType => {
            let formers = now.formers.iter().map(|former| (former.layout_hash, &former.schema.message));
            let writers = formers.chain([(now.layout_hash, &now.schema.message)]).filter(|(_, message)| {
                let plain = payload::unpack(message, without_asker(&letter.payload, message.size(), may_have_asker));
                plain.is_ok_and(|plain| (plain.len() == message.size() || message.grows()) && message.accepts(&plain))
            });
            let mut readings = writers.map(|(layout, _)| read_as(layout));
            readings.next().filter(|first| readings.all(|other| other == *first)).flatten()
        }
        // The letter is from a release that recorded no layouts, and knew only first versions.
        None => {
            let first = now.formers.iter().rfind(|former| former.schema.message.size() == letter.payload.len());
            read_as(first.map_or(now.layout_hash, |former| former.layout_hash))
        }
    };
    converted.ok_or(Reason::Malformed)
}

/// Returns the payload to list. If the message cannot be converted, it is labelled, so that no client takes it for a current one.
pub(super) fn listed(letter: &DeadLetter, registry: &Registry) -> Vec<u8> {
    message(letter, registry).unwrap_or_else(|why| match why {
        Reason::WrongType => letter.payload.clone(),
        _ => label(letter.layout.unwrap_or(0), &letter.payload),
    })
}

/// Adapts a letter that another node has listed to this node's version of its type. `layout` is that node's version.
pub(in crate::admin) fn adapt(letter: &mut wire::DeadLetter, layout: u64, now: &ActorType) {
    if letter.reason != Reason::WrongType as u8 {
        let (layout, payload) = labelled::split(&letter.payload).unwrap_or((layout, &letter.payload));
        letter.payload = convert(now, layout, payload, false).unwrap_or_else(|| label(layout, payload));
    }
}

fn convert(now: &ActorType, layout: u64, payload: &[u8], may_have_asker: bool) -> Option<Vec<u8>> {
    if layout == now.layout_hash {
        return Some(without_asker(payload, now.message_bytes, may_have_asker).to_vec());
    }
    let former = now.former(layout)?;
    let size = former.schema.message.size();
    let message = without_asker(payload, size, may_have_asker);
    (payload::trailer(message, size) == Some(&[])).then(|| former.message(message).ok())?
}

fn without_asker(payload: &[u8], size: usize, may_have_asker: bool) -> &[u8] {
    let has_asker = may_have_asker && payload::trailer(payload, size).is_some_and(|rest| rest.len() == TRAILER_BYTES);
    if has_asker { &payload[..payload.len() - TRAILER_BYTES] } else { payload }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::message::{Header, Kind};
    use ringhold_actor::plain::Plain;

    use super::*;

    /// `Refund` has the tag and the fields that `Withdraw` had.
    #[ringhold::actor(version = 2)]
    pub mod wallet {
        pub struct State {}
        pub enum Message {
            Read,
            Refund { cents: i64 },
            Deposit { cents: i64 },
        }
        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
        #[retired]
        pub mod v1 {
            pub enum Message {
                Deposit { cents: i64 },
                Withdraw { cents: i64 },
            }
        }
    }

    /// Returns the registry, and the layouts of the versions 1 and 2.
    fn versions() -> (Registry, u64, u64) {
        let mut registry = Registry::new();
        registry.register::<wallet::Actor>().unwrap();
        let now = &registry.types()[0];
        let layouts = (now.formers[0].layout_hash, now.layout_hash);
        (registry, layouts.0, layouts.1)
    }

    fn letter(payload: &[u8], layout: Option<u64>, reason: Reason) -> DeadLetter {
        let header = Header::new(Kind::DeadLetter, wallet::id(1u64), wallet::id(2u64), payload.len(), Hlc(1));
        let (device, history, detail) = Default::default();
        DeadLetter { header, payload: payload.to_vec(), reason, at_us: 0, device, history, layout, detail }
    }

    #[test]
    fn a_letter_is_converted_or_refused_but_never_read_under_another_layout() {
        let (registry, first, second) = versions();
        let withdrawal = wallet::v1::Message::Withdraw { cents: 500 }.to_bytes();
        assert_eq!(withdrawal, wallet::Message::Refund { cents: 500 }.to_bytes());
        let retried = |payload: &[u8], layout| message(&letter(payload, Some(layout), Reason::OverQuota), &registry);

        let deposit = wallet::v1::Message::Deposit { cents: 5 }.to_bytes();
        let converted = wallet::Message::Deposit { cents: 5 }.to_bytes();
        assert_eq!(retried(&deposit, first), Ok(converted.clone()));
        assert_eq!(retried(&[&deposit[..], &[7; TRAILER_BYTES]].concat(), first), Ok(converted));
        assert_eq!(retried(&withdrawal, second), Ok(withdrawal.clone()));
        for layout in [first, 77] {
            assert_eq!(retried(&withdrawal, layout), Err(Reason::Malformed));
            let kept = letter(&withdrawal, Some(layout), Reason::OverQuota);
            assert_eq!(listed(&kept, &registry), label(layout, &withdrawal));
            assert_eq!(message(&kept, &Registry::new()), Err(Reason::UnknownType));
        }
        assert_eq!(message(&letter(&withdrawal, Some(second), Reason::WrongType), &registry), Err(Reason::WrongType));
    }

    #[test]
    fn a_letter_to_a_type_that_was_missing_is_retried_only_if_it_has_one_meaning() {
        let (registry, ..) = versions();
        let retried = |payload: Vec<u8>| message(&letter(&payload, None, Reason::UnknownType), &registry);
        let deposit = wallet::Message::Deposit { cents: 5 }.to_bytes();
        assert_eq!(retried(deposit.clone()), Ok(deposit.clone()));
        let mut of_client = letter(&deposit, None, Reason::UnknownType);
        of_client.header = of_client.header.with_from(ringhold_wire::frame::client_id(1, 1));
        assert_eq!(message(&of_client, &registry), Err(Reason::Malformed));
        assert_eq!(retried(wallet::v1::Message::Deposit { cents: 5 }.to_bytes()), Err(Reason::Malformed), "or `Read`");
        assert_eq!(
            retried(wallet::v1::Message::Withdraw { cents: 5 }.to_bytes()),
            Err(Reason::Malformed),
            "or a refund"
        );
    }
}
