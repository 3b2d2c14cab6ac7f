//! Fuzzes the readers of the wire protocol, of packed messages, of the node's checkpoint records, and of the directories of backups and
//! actor exports.

mod directories;
#[path = "../../../../storage/tests/fuzzer/mod.rs"]
mod fuzzer;
mod payloads;
mod records;
mod wire;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{Header, Kind};

/// Returns one of several different messages.
fn message(kind: Kind, number: u64) -> (Header, Vec<u8>) {
    let actor = |key| ActorId::new(TypeId(7 + number as u32 % 2), Key(key));
    let payload = vec![number as u8; number as usize % 3 * 8];
    (Header::new(kind, actor(number / 2), actor(number / 3), payload.len(), Hlc(number << (8 * (number % 6)))), payload)
}
