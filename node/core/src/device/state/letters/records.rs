//! Writes durable dead letters into checkpoints and transfers of shards, and restores them.
//!
//! A letter is an `Actor` record of the type [`DEAD_LETTERS`]. Its [`Serial`] has the receiver's shard and the letter's date. `handled`
//! is one more than the letter's number, or 0 if it has none. `faults` is the tenant. The state is:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 8 | identifies the node that has numbered the letter; little-endian |
//! | 8 | | the letter, as [`DeadLetter::to_bytes`] encodes it |

use ringhold_actor::id::{ActorId, TypeId, shard_of};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, DEAD_LETTERS, Record};
use ringhold_storage::dead_letters::DeadLetter;

use super::{Letter, Letters, Number};
use crate::device::state::shard_records::{HeldAnswers, Item, Origin, Records, Serial};
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

const NODE_BYTES: usize = 8;

impl Item for Letter {
    const TYPE: TypeId = DEAD_LETTERS;

    fn push(&self, id: ActorId, out: &mut Vec<u8>) {
        let handled = self.number.map_or(0, |number| number.value + 1);
        let state = checkpoint::push_actor(out, id, handled, self.tenant.0.into(), NODE_BYTES + self.bytes.len());
        state[..NODE_BYTES].copy_from_slice(&self.number.map_or(0, |number| number.node).to_le_bytes());
        state[NODE_BYTES..].copy_from_slice(&self.bytes);
    }
}

impl Records for Letters {
    fn type_id(&self) -> TypeId {
        DEAD_LETTERS
    }

    fn note(&mut self, _: bool) {
        self.queue.note();
        self.barriers.capture();
    }

    fn write(&mut self, is_full: bool, out: &mut Vec<u8>) {
        self.queue.write(is_full, out);
    }

    fn commit(&mut self) {
        self.barriers.commit();
        for serial in self.queue.commit() {
            self.add(serial);
            self.new_reasons.extend(self.queue.get(serial).map(|letter| letter.reason));
        }
    }

    fn write_shards(&mut self, shards: &ShardSet, _: &HeldAnswers<'_>, out: &mut Vec<u8>) {
        self.queue.write_shards(shards, out);
    }

    fn restore(&mut self, record: &Record<'_>, origin: Origin) -> Result<(), &'static str> {
        failpoint!(Failpoint::ForgetsLetters => if origin == Origin::Checkpoint { return Ok(()) });
        let (serial, letter) = read(record).ok_or("a record of a dead letter is invalid")?;
        if self.queue.restore(serial, letter, origin) {
            self.add(serial);
        }
        Ok(())
    }

    fn let_go_of(&mut self, shards: &ShardSet) {
        self.remove_where(|serial, _| shards.contains(serial.shard()));
    }

    fn remove_tenants(&mut self, removed: &[Tenant]) {
        if self.bytes.has_any(removed) {
            self.remove_where(|_, letter| removed.contains(&letter.tenant));
        }
    }
}

fn read(record: &Record<'_>) -> Option<(Serial, Letter)> {
    let Record::Actor { id, handled, faults, state: checkpoint::Stored::Plain(state) } = *record else { return None };
    let (node, bytes) = state.split_first_chunk()?;
    let letter = DeadLetter::from_bytes(bytes).filter(|letter| shard_of(letter.header.to().key) == shard_of(id.key))?;
    let number = handled.checked_sub(1).map(|value| Number { node: u64::from_le_bytes(*node), value });
    Some((Serial::of(id), Letter::new(&letter, Tenant(faults.try_into().ok()?), number)))
}
