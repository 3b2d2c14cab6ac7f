//! Losses that operators have accepted. A node that was down meanwhile learns of them here, and sets its copy aside.
//!
//! A loss is recorded as a used token, which every release applies in the same way, and which expires.

use super::{Command, DeviceNumber, State};

/// The prefix of a loss in [`State::tokens`]. No token's serial number begins with it, because serial numbers are positive.
const LOSS: u8 = 0xfc;
/// How long the cluster remembers a loss.
const KEPT_S: u64 = 365 * 86_400;

/// An operator's decision that a device continues from a copy that may lack committed data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedLoss {
    pub device: DeviceNumber,
    /// Seconds since the Unix epoch.
    pub at_s: u64,
}

impl AcceptedLoss {
    /// Returns the command that records the loss. A repeat is refused, and changes nothing.
    pub fn command(self) -> Command {
        let serial = [&[LOSS][..], &self.device.to_be_bytes(), &self.at_s.to_be_bytes()].concat();
        Command::UseToken { serial, expires_s: self.at_s + KEPT_S, now_s: self.at_s }
    }
}

impl State {
    /// Returns the accepted losses, ordered by device and time.
    pub fn accepted_losses(&self) -> impl Iterator<Item = AcceptedLoss> {
        self.tokens.range(vec![LOSS]..vec![LOSS + 1]).filter_map(|(key, _)| {
            let (device, at_s) = key[1..].split_first_chunk()?;
            Some(AcceptedLoss { device: u16::from_be_bytes(*device), at_s: u64::from_be_bytes(at_s.try_into().ok()?) })
        })
    }

    /// Returns the latest accepted loss of a device.
    pub fn accepted_loss(&self, device: DeviceNumber) -> Option<AcceptedLoss> {
        self.accepted_losses().filter(|loss| loss.device == device).last()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Cluster;

    #[test]
    fn a_loss_is_remembered_for_a_year() {
        let mut state = State::default();
        state.apply(Command::Found { cluster: Cluster { id: [7; 16], name: "test".into() }, shards: 16 }).unwrap();
        let losses = [(3, 100), (3, 300), (4, 200)].map(|(device, at_s)| AcceptedLoss { device, at_s });
        losses.iter().for_each(|loss| drop(state.apply(loss.command()).unwrap()));
        assert_eq!([3, 4, 5].map(|device| state.accepted_loss(device)), [Some(losses[1]), Some(losses[2]), None]);
        let later = AcceptedLoss { device: 0, at_s: 2 * KEPT_S };
        state.apply(later.command()).unwrap();
        assert!(state.accepted_losses().eq([later]));
    }
}
