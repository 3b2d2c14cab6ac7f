//! Losses that operators have accepted. A node that was down meanwhile learns of them here, and sets its copy aside.

use serde::{Deserialize, Serialize};

use super::{DeviceNumber, Outcome, State};

/// A loss is forgotten once another is accepted this much later.
const KEPT_S: u64 = 365 * 86_400;

/// An operator's decision that a device continues from a copy that may lack committed data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AcceptedLoss {
    pub device: DeviceNumber,
    /// Seconds since the Unix epoch.
    pub at_s: u64,
}

impl State {
    /// Returns the accepted losses, ordered by device and time.
    pub fn accepted_losses(&self) -> impl Iterator<Item = AcceptedLoss> {
        self.losses.iter().copied()
    }

    pub(super) fn accept_loss(&mut self, loss: AcceptedLoss) -> Outcome {
        self.losses.retain(|earlier| earlier.at_s.saturating_add(KEPT_S) > loss.at_s);
        self.losses.insert(loss);
        Outcome::Done
    }

    /// Returns the latest accepted loss of a device.
    pub fn accepted_loss(&self, device: DeviceNumber) -> Option<AcceptedLoss> {
        self.accepted_losses().filter(|loss| loss.device == device).last()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Command;

    #[test]
    fn a_loss_is_remembered_for_a_year() {
        let mut state = crate::state::sample::founded(16);
        let losses = [(3, 100), (3, 300), (4, 200)].map(|(device, at_s)| AcceptedLoss { device, at_s });
        losses.iter().for_each(|loss| drop(state.apply(Command::AcceptLoss(*loss)).unwrap()));
        assert_eq!([3, 4, 5].map(|device| state.accepted_loss(device)), [Some(losses[1]), Some(losses[2]), None]);
        let later = AcceptedLoss { device: 0, at_s: 2 * KEPT_S };
        // Logs of the versions up to 6 record a loss as a used token.
        let serial = [&[0xfc, 0, 0][..], &later.at_s.to_be_bytes()].concat();
        state.apply(Command::UseToken { serial, expires_s: later.at_s + KEPT_S, now_s: later.at_s }).unwrap();
        assert!(state.accepted_losses().eq([later]));
    }
}
