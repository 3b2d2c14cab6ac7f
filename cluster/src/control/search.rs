//! Finds members that are not where the membership says, in the places that the configuration names and through other members.
//!
//! Each request tells the node that gets it where its sender is. So two nodes find each other as soon as one of them reaches the
//! other, and one that both reach tells each where the other is.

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
/// While no member is missing as far as this node can tell, it searches only in each so many rounds: another node may miss one.
const RESTS: u64 = 10;
/// After so many rounds the leader says that it does not reach a member at the address that the member names.
const SAYS_AFTER: u32 = 5;

/// For how many rounds members could not be added at the addresses that they name.
type Unreached = BTreeMap<(u64, String), u32>;

impl Control {
    /// Names addresses at which members may be, whatever the membership says.
    pub fn look_at(&self, addresses: Vec<String>) {
        *self.0.places.lock() = addresses;
    }

    /// Does one round. Does nothing in a node that has no other members.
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
                // Members at these addresses are asked by the leader, or ask it.
                let known: BTreeSet<_> = others().map(|(number, address)| links.address_of(*number, address)).collect();
                places.retain(|address| !known.contains(address));
                if !misses_some && !round.is_multiple_of(RESTS) {
                    places.clear();
                }
                // Another member may be at the address in use, and most of its answers do not say so.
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

    /// Logs, if this node leads, which members it does not reach at the addresses that they name. Such a member is not sent the
    /// log, or only at a former address, and no client finds it.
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
                    "this node, the leader, does not reach node {number} at {address}, the address that it names ({why}), and nor may \
                     others. If it runs, correct `node.advertise` in its configuration and start it again, or let UDP through"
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
