//! Finds members that are not at their address in the membership, by probing the configured addresses and querying
//! other members.
//!
//! Every request carries its sender's address. So two nodes find each other as soon as either reaches the other, or
//! both reach a third node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use futures_util::future::join_all;
use ringhold_wire::log_limit::LogLimit;
use tokio::time::sleep;

use super::network::{Answer, Request, Sender};
use super::{Control, Inner};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// While this node reaches all members, it probes only once in this many rounds, in case another node is missing a
/// member.
const RESTS: u64 = 10;
/// After this many rounds, the leader logs that it cannot reach a member at its advertised address.
const SAYS_AFTER: u32 = 5;

/// For each member and advertised address, the number of rounds in which the member could not be added there.
type Unreached = BTreeMap<(u64, String), u32>;

impl Control {
    /// Sets additional addresses at which to search for members.
    pub fn look_at(&self, addresses: Vec<String>) {
        *self.0.places.lock() = addresses;
    }

    /// Runs one search round. Does nothing if there are no other members.
    async fn search(&self, round: u64) {
        let (links, members, own) = (&self.0.links, self.members(), self.number());
        let others = || members.addresses.iter().filter(|(number, _)| **number != own);
        if others().next().is_none() {
            return;
        }
        let misses_some = others().any(|(number, _)| links.silence(*number).is_some());
        let mut places: BTreeSet<String> = self.0.places.lock().iter().cloned().collect();
        places.remove(&links.own_address());
        let mut asked = Vec::new();
        match self.leader() {
            Some(_) => {
                // Members at these addresses are already in contact with the leader.
                let known: BTreeSet<_> = others().map(|(number, address)| links.address_of(*number, address)).collect();
                places.retain(|address| !known.contains(address));
                if !misses_some && !round.is_multiple_of(RESTS) {
                    places.clear();
                }
                // A different member may be at the address in use, and most responses would not reveal that.
                asked.extend(others().filter(|(number, _)| links.is_uncertain(**number)));
            }
            None => asked.extend(others().filter(|(number, _)| members.voters.contains(number))),
        }
        let within = self.0.timing.append;
        let at_places = join_all(places.into_iter().map(async |address| {
            let answer = links.ask_address(&address, &Request::Who, within).await;
            (Some(address), answer)
        }));
        let of_members = join_all(asked.into_iter().map(async |(number, address)| {
            let answer = links.ask(*number, address, &Request::Who, within).await;
            (None, answer)
        }));
        let (at_places, of_members) = futures_util::future::join(at_places, of_members).await;
        for (place, answer) in at_places.into_iter().chain(of_members) {
            let Ok(Answer::Who { number, log, elsewhere, .. }) = answer else { continue };
            let there = place.map(|address| Sender { number, log, address });
            there.into_iter().chain(elsewhere).for_each(|sender| links.heard_of(sender));
        }
    }

    /// On the leader, logs the members that are unreachable at their advertised addresses. Such a member receives the
    /// log only at a former address, if at all, and clients cannot find it.
    async fn say_which_are_unreached(&self, unreached: &mut Unreached, lines: &LogLimit<u64>) {
        if self.leader() != Some(self.number()) {
            return unreached.clear();
        }
        let (state, members) = (self.state(), self.members());
        let named = state.nodes.iter().map(|(number, member)| (u64::from(*number), member.address.clone()));
        let not_there = named.filter(|(number, address)| members.addresses.get(number) != Some(address));
        let before = std::mem::take(unreached);
        unreached.extend(not_there.map(|key| {
            let rounds = before.get(&key).copied().unwrap_or(0) + 1;
            (key, rounds)
        }));
        for ((number, address), _) in unreached.iter().filter(|(_, rounds)| **rounds >= SAYS_AFTER) {
            if let Err(why) = self.0.links.ask_address(address, &Request::Who, self.0.timing.append).await
                && let Some(left_out) = lines.admit(*number)
            {
                tracing::warn!(
                    left_out,
                    "this node, the leader, does not reach node {number} at {address}, its advertised address ({why}), and other nodes \
                     may not either. If it is running, correct `node.advertise` in its configuration and start it again, or let UDP through"
                );
            }
        }
    }
}

/// Searches for as long as the control plane exists.
pub(super) async fn search(control: Weak<Inner>) {
    let (mut unreached, lines) = (Unreached::new(), LogLimit::new());
    for round in 0.. {
        sleep(PAUSE).await;
        let Some(control) = control.upgrade().map(Control) else { return };
        control.search(round).await;
        control.say_which_are_unreached(&mut unreached, &lines).await;
    }
}
