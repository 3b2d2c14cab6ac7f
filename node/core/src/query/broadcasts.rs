//! Decides whether clients may send broadcasts. A shard can move to any device, so all devices must be able to run them.

use ringhold_cluster::state::State;
use ringhold_wire::wire::{Code, Failed};

use crate::config::DeviceKind;

/// The first state version whose nodes can run broadcasts, and read them from checkpoints.
const BROADCASTS_SINCE: u16 = 5;

pub(super) fn check(state: &State) -> Result<(), Failed> {
    let refuse = |code, why| Err(Failed::new(code, format!("cannot send a message to every actor: {why}")));
    let has_ring_kernel = |kind: &str| [DeviceKind::Cuda, DeviceKind::Emulated].map(DeviceKind::word).contains(&kind);
    for (number, member) in &state.nodes {
        let node = &member.name;
        if member.versions.1 < BROADCASTS_SINCE {
            return refuse(
                Code::UpgradeRequired,
                format!("node `{node}` runs an earlier release. Upgrade all nodes first"),
            );
        }
        if let Some((_, device)) = state.devices_of(*number).find(|(_, device)| has_ring_kernel(&device.about.kind)) {
            let why = format!(
                "device `{}` of node `{node}` is not a CPU device. Send to a list of keys instead",
                device.about.name
            );
            return refuse(Code::Conflict, why);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::state::{AboutDevice, Device, Member};

    use super::*;

    #[test]
    fn an_old_node_or_a_ring_kernel_prevents_broadcasts() {
        let code = |version, kind: DeviceKind| {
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
            let (name, kind, place) = ("d".into(), kind.word().into(), Default::default());
            let mut state = State::default();
            state.nodes.insert(1, member);
            state.devices.insert(0, Device::new(1, AboutDevice { name, kind, workers: 1, memory_bytes: None, place }));
            check(&state).err().map(|failed| failed.code())
        };
        assert_eq!(code(5, DeviceKind::Cpu), None);
        assert_eq!(code(4, DeviceKind::Cpu), Some(Code::UpgradeRequired));
        assert_eq!([code(5, DeviceKind::Cuda), code(5, DeviceKind::Emulated)], [Some(Code::Conflict); 2]);
    }
}
