//! Clusters, nodes and devices for the tests of all crates.

use super::{AboutDevice, Admission, Cluster, Command, Member, State};

pub const CLUSTER: [u8; 16] = [7; 16];

/// Returns a cluster without nodes.
pub fn founded(shards: u32) -> State {
    let mut state = State::default();
    let found = Command::Found { cluster: Cluster { id: CLUSTER, name: "test".into() }, shards };
    state.apply(found).expect("an empty state can be founded");
    state
}

/// Returns a node without actor types, which reads only version 1 of the state.
pub fn member(number: u8) -> Member {
    Member {
        id: [number; 16],
        incarnation: 1,
        name: format!("n{number}"),
        address: format!("10.0.0.{number}:7000"),
        zone: String::new(),
        release: "0.1.0".into(),
        versions: (1, 1),
        types: Default::default(),
        draining: false,
        lease_ms: 400,
        committed: Default::default(),
    }
}

pub fn device(name: &str, kind: &str) -> AboutDevice {
    AboutDevice { name: name.into(), kind: kind.into(), workers: 1, memory_bytes: None, place: Default::default() }
}

/// Returns the admission of a node with one CPU device, `cpu0`.
pub fn admission(member: Member, fresh: bool) -> Admission {
    Admission { cluster: CLUSTER, number: None, member, devices: vec![device("cpu0", "cpu")], fresh }
}
