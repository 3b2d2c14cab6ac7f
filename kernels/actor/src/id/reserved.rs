//! The type ids that stand for something other than an actor type.
//!
//! These ids are stored and sent, so none may change. Give a new one the next lower number, and add it to [`ALL`]. Ring kernels
//! repeat three of them, as `answers_type` in `flit.cuh`, and `timers_type` and `failed_timers_type` in `log_line.cuh`.

use super::TypeId;

/// The receiver of an [answer](crate::asker) or an [event](crate::event). Messages to it are for a dispatcher.
pub const ANSWERS: TypeId = TypeId(u32::MAX);

/// Marks a [timer](crate::timer::Timer) inside a state or a message.
pub const TIMERS: TypeId = TypeId(u32::MAX - 1);

/// The type of the checkpoint records that store idempotency keys.
///
/// It equals [`TIMERS`], and released data contains both. They cannot be confused, because a timer is never the id of a record.
pub const IDEMPOTENCY_KEYS: TypeId = TypeId(u32::MAX - 1);

/// The type of the checkpoint records that store named producers.
pub const PRODUCERS: TypeId = TypeId(u32::MAX - 2);

/// The type of the checkpoint records that store durable dead letters.
pub const DEAD_LETTERS: TypeId = TypeId(u32::MAX - 3);

/// The type of the checkpoint records that store events, and the positions of their consumers.
pub const EVENTS: TypeId = TypeId(u32::MAX - 4);

/// Marks a timer in a state whose message has faulted. It is not set, but a retry of that message still runs.
pub const FAILED_TIMERS: TypeId = TypeId(u32::MAX - 5);

/// Every reserved id with its purpose, in descending order.
pub const ALL: [(TypeId, &str); 7] = [
    (ANSWERS, "answers"),
    (IDEMPOTENCY_KEYS, "timers and idempotency keys"),
    (PRODUCERS, "producers"),
    (DEAD_LETTERS, "dead letters"),
    (EVENTS, "events"),
    (FAILED_TIMERS, "failed timers"),
    (TypeId::CLIENT, "clients"),
];

const _: () = {
    assert!(TIMERS.0 == IDEMPOTENCY_KEYS.0);
    let mut index = 1;
    while index < ALL.len() {
        assert!(ALL[index].0.0 < ALL[index - 1].0.0, "each reserved id has one entry");
        index += 1;
    }
};

/// Returns whether checkpoint records with this type id store the state of a shard, and not an actor.
///
/// Such records change like actors, so increments, compaction, replicas and backups treat them alike. They are never sent to a device.
#[inline]
pub const fn is_shard_record(id: TypeId) -> bool {
    matches!(id, IDEMPOTENCY_KEYS | PRODUCERS | DEAD_LETTERS | EVENTS)
}

/// Returns the purpose of the reserved id that an actor type with this id would have for some tenant.
pub fn conflict(id: TypeId) -> Option<&'static str> {
    ALL.iter().find(|(reserved, _)| id.is_type_of(*reserved)).map(|(_, purpose)| *purpose)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::Registry;
    use crate::tenant::Tenant;

    #[crate::actor]
    pub mod meter52696825 {
        pub struct State {}

        pub enum Message {
            Read,
        }

        pub enum Reply {
            Nothing,
        }

        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    #[test]
    fn a_type_is_refused_if_its_id_is_reserved_for_any_tenant() {
        assert_eq!(TypeId::of("meter52696825").of_tenant(Tenant(17)), IDEMPOTENCY_KEYS);
        let error = Registry::new().register::<meter52696825::Actor>().err().unwrap().to_string();
        assert!(error.contains("reserved for timers and idempotency keys") && error.contains("rename"), "{error}");
    }
}
