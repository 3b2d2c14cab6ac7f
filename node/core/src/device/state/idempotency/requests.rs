//! Compares a repeat with the first message of its key, which may have had another layout.

use ringhold_actor::former::Version;
use ringhold_actor::id::{Form, TypeId};
use ringhold_actor::message::Header;
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_wire::idempotency::{CLAIM, message_hash};
use ringhold_wire::labelled;

/// The low half of an actor type's layout hash. A key can outlive the layouts of its message and its reply.
pub(super) type Layout = u32;

/// Identifies the first message of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// The hash of a meaning is XORed with the [`Form`] of the actor's key.
    pub hash: u64,
    pub layout: Layout,
    /// Whether the hash is that of the message's meaning. Otherwise it is that of its bytes.
    pub is_by_meaning: bool,
}

impl Request {
    pub(super) fn new(registry: &Registry, header: &Header, payload: &[u8]) -> Request {
        // Without a layout, no repeat is compared with the message.
        let of = registry.get(header.to().type_id).filter(|_| !is_unconverted(registry, header, payload));
        let layout = of.map_or(0, |of| of.layout_hash as Layout);
        if header.is(CLAIM) {
            return Request { hash: claimed_hash(payload), layout, is_by_meaning: true };
        }
        let Some(of) = of else {
            return Request { hash: message_hash(payload), layout, is_by_meaning: false };
        };
        let mut meaning = Vec::new();
        of.schema.write_meaning(payload, &mut meaning);
        Request { hash: message_hash(&meaning) ^ header.form() as u64, layout, is_by_meaning: true }
    }

    /// Whether this message is known to differ from the first. If they cannot be compared, it counts as a repeat, which has no effect.
    pub(super) fn differs_from(&self, registry: &Registry, header: &Header, payload: &[u8]) -> bool {
        if header.is(CLAIM) {
            // Under another layout only the receivers are compared, and the keys of the rows compare the messages.
            let is_same_layout = self.layout == layout_of(registry, header.to().type_id, None);
            let compared = if is_same_layout { u64::MAX } else { u32::MAX.into() };
            return (self.hash ^ claimed_hash(payload)) & compared != 0;
        }
        if is_unconverted(registry, header, payload) {
            return false;
        }
        let Some(now) = registry.get(header.to().type_id) else { return self.hash != message_hash(payload) };
        let then = if self.layout == now.layout_hash as Layout {
            &now.schema
        } else {
            match former(now, self.layout) {
                Some(former) if !former.changes_messages() => &former.schema,
                _ => return false,
            }
        };
        if !self.is_by_meaning {
            return then.message == now.schema.message && self.hash != message_hash(payload);
        }
        let mut meaning = Vec::new();
        now.schema.write_meaning_as_in(then, payload, &mut meaning);
        // A name must not get the reply that the number with its bits got.
        let form = self.hash ^ message_hash(&meaning);
        form > Form::Name as u64 || Form::from_u8(form as u8).conflicts_with(header.form())
    }
}

/// Whether a client's message has no counterpart in the present layout. Its session empties such an ask, and labels such a tell.
pub(super) fn is_unconverted(registry: &Registry, header: &Header, payload: &[u8]) -> bool {
    let is_marked = payload.is_empty() || labelled::split(payload).is_some();
    is_marked && !header.is(CLAIM) && registry.get(header.to().type_id).is_some()
}

/// Reads the [hash](ringhold_wire::idempotency::BatchHash) in a claim.
fn claimed_hash(payload: &[u8]) -> u64 {
    payload.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

pub(super) fn former(of: &ActorType, layout: Layout) -> Option<&Version> {
    of.formers.iter().find(|former| former.layout_hash as Layout == layout)
}

/// Returns the layout of a former version of a type, or of the current one.
pub(super) fn layout_of(registry: &Registry, of: TypeId, version: Option<u32>) -> Layout {
    let hash = registry.get(of).and_then(|now| match version.filter(|version| *version != now.version) {
        Some(version) => Some(now.formers.iter().find(|former| former.version == version)?.layout_hash),
        None => Some(now.layout_hash),
    });
    hash.unwrap_or(0) as Layout
}
