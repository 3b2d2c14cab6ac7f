//! Placement: decides which shards should move to which devices.
//!
//! [`plan`] is a pure function of the replicated state of the cluster ([`State`]) and of measurements ([`View`]): the
//! same input always gives the same [`Plan`]. It moves as few shards as it can, and changes nothing itself: each move
//! in the plan is a [`Command::Move`](crate::state::Command::Move) that the caller may issue or not.
//!
//! | idea | file |
//! |---|---|
//! | operators' settings | [`crate::state::placement`] |
//! | measurements, and the load of each shard | `view.rs`, `measured.rs` |
//! | eligible devices and their weights | `devices.rs` |
//! | even counts (`round-robin`, `topology`) | `even.rs` |
//! | groups and loads (`affinity`, `load`) | `weighed.rs` |
//! | distance between devices, and the choice of replicas | `near.rs` |
//! | the resulting plan | `draft.rs` |

mod devices;
mod draft;
mod even;
mod measured;
mod near;
mod view;
mod weighed;

#[cfg(test)]
mod tests;

pub use near::{near, replicas};
pub use ringhold_wire::wire::admin::Place;
pub use ringhold_wire::wire::plan::{Barred, Measure, Move, Near, Obstacle, Plan, Share, Why};
pub use view::{DeviceLoad, View};

use draft::Draft;

use crate::state::State;
pub use crate::state::placement::{self as settings, Strategy};

/// Plans the moves that give each device its weighted share, using the configured strategy. The shards of devices that
/// are down stay where they are.
pub fn plan(state: &State, view: &View) -> Plan {
    let mut draft = Draft::new(state, view);
    if draft.devices.weights.is_empty() {
        for device in draft.barred() {
            let shards = draft.shards[&device].clone();
            draft.nowhere(&shards, device);
        }
    } else {
        match state.settings.placement.strategy {
            Strategy::RoundRobin | Strategy::Topology => even::plan(&mut draft),
            Strategy::Load | Strategy::Affinity => weighed::plan(&mut draft),
        }
    }
    draft.finish()
}
