//! Decides whether clients may send newer kinds of messages. A shard can move to any node, so all nodes must know them.

use ringhold_cluster::state::{IDEMPOTENCY_SINCE, State};
use ringhold_wire::wire::{Code, Failed};

/// The first state version whose nodes can run broadcasts, and read them from checkpoints.
const BROADCASTS_SINCE: u16 = 5;
/// Likewise for named producers.
const PRODUCERS_SINCE: u16 = 5;

pub(super) fn check_broadcasts(state: &State) -> Result<(), Failed> {
    check(state, BROADCASTS_SINCE, "send a message to every actor")
}

pub(super) fn check_idempotency_keys(state: &State) -> Result<(), Failed> {
    check(state, IDEMPOTENCY_SINCE, "use an idempotency key")
}

pub(super) fn check_producers(state: &State) -> Result<(), Failed> {
    check(state, PRODUCERS_SINCE, "use producers")
}

fn check(state: &State, since: u16, action: &str) -> Result<(), Failed> {
    let Some(old) = state.nodes.values().find(|member| member.versions.1 < since) else { return Ok(()) };
    let why = format!("node `{}` runs an earlier release. Upgrade all nodes first", old.name);
    Err(Failed::new(Code::UpgradeRequired, format!("cannot {action}: {why}")))
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::state::Member;

    use super::*;

    #[test]
    fn an_old_node_prevents_the_newer_kinds_of_messages() {
        let code = |version| {
            let member = Member {
                id: [1; 16],
                incarnation: 1,
                name: "a".into(),
                address: String::new(),
                zone: String::new(),
                release: String::new(),
                versions: (1, version),
                types: Default::default(),
                draining: false,
                lease_ms: 400,
                committed: Default::default(),
            };
            let mut state = State::default();
            state.nodes.insert(1, member);
            [check_broadcasts, check_idempotency_keys, check_producers]
                .map(|check| check(&state).err().map(|failed| failed.code()))
        };
        assert_eq!([code(5), code(4)], [[None; 3], [Some(Code::UpgradeRequired); 3]]);
    }
}
