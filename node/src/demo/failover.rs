//! Kills one of the demo's nodes while the flights stream, and measures the outage that clients see.
//!
//! A second client, separate from the one that streams the flights, first asks one actor in each shard of the victim
//! node. As soon as the node is killed, this client asks all these actors again, and the last reply marks the end of
//! the failover. The actors are `counter`s that are told to stop, so they leave no state behind. Like the flights'
//! actors, they have the grade `committed`, so a reply means that the state is durable again.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::id::Key;
use ringhold_actor::outbox::shard_of;
use ringhold_wire::tls::Identity;
use tokio::time::Instant;

use super::nodes::{self, Node, Nodes};
use crate::client::{self, AskError, Client};
use crate::shipped::counter;

/// How long the shards may take to answer.
pub const LIMIT: Duration = Duration::from_secs(60);

/// Why the failover could not be measured.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Nodes(#[from] nodes::Error),
    #[error("cannot connect the client that measures the failover: {0}")]
    Connect(Box<client::Error>),
    #[error("cannot kill node `{name}`: {why}")]
    Kill { name: &'static str, why: io::Error },
    #[error("shard {shard} of node `{name}` did not answer {when}: {why}")]
    Silent { shard: usize, name: &'static str, when: &'static str, why: Box<AskError> },
}

/// A node that was killed, and the failover of its shards.
#[derive(Clone, Debug)]
pub struct Failover {
    pub node: &'static str,
    /// Whether the node was the leader.
    pub led: bool,
    /// The number of shards that the node owned.
    pub shards: usize,
    /// The number of flights sent before the kill.
    pub after: u64,
    /// The time from SIGKILL until each of the node's shards had answered again.
    pub took: Duration,
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failover { node, shards, took, .. } = self;
        let led = if self.led { ", which led" } else { "" };
        write!(f, "killed node `{node}`{led}: all its {shards} shards answered again after {} ms", took.as_millis())
    }
}

/// A node to kill once this many flights have been sent.
pub struct Kill {
    after: u64,
    node: Arc<Node>,
    /// A surviving node, used to find out which node is the leader.
    other: Arc<Node>,
    /// One key in each of the node's shards.
    keys: Vec<Key>,
    client: Client,
}

impl Kill {
    /// Prepares to kill a node after half of the flights.
    pub async fn new(nodes: &Nodes, identity: Identity, flights: u64) -> Result<Kill, Error> {
        let [other, .., node] = nodes.all() else { unreachable!("there are several") };
        let its = other.shards_of(node.number).await?;
        let mut options = client::Options::new(other.address.clone(), identity).with::<counter::Actor>();
        options.ask_deadline = LIMIT;
        let client = Client::connect(options).await.map_err(|why| Error::Connect(Box::new(why)))?;
        let kill = Kill {
            after: flights.div_ceil(2),
            node: node.clone(),
            other: other.clone(),
            keys: one_in_each(its.into_iter().map(|shard| shard as usize)),
            client,
        };
        kill.ask_all("before").await?;
        Ok(kill)
    }

    /// Returns how many flights are sent before the node is killed.
    pub fn after(&self) -> u64 {
        self.after
    }

    /// Kills the node, and waits until each of its shards has answered.
    pub async fn strike(self) -> Result<Failover, Error> {
        let led = self.other.status().await?.leader == Some(self.node.number);
        let name = self.node.name;
        let killed = Instant::now();
        self.node.kill().map_err(|why| Error::Kill { name, why })?;
        self.ask_all("after its death").await?;
        let took = killed.elapsed();
        Ok(Failover { node: name, led, shards: self.keys.len(), after: self.after, took })
    }

    /// Asks an actor in each shard. None of these actors exists before or after the call.
    async fn ask_all(&self, when: &'static str) -> Result<(), Error> {
        let messages = self.keys.iter().map(|key| (*key, counter::Message::Stop));
        let mut asks = self.client.asks(messages, self.keys.len());
        while let Some((key, answer)) = asks.next().await {
            answer.map_err(|why| {
                let (shard, name, why) = (shard_of(key), self.node.name, Box::new(why));
                Error::Silent { shard, name, when, why }
            })?;
        }
        Ok(())
    }
}

/// Returns the smallest numeric key in each of these shards.
fn one_in_each(shards: impl IntoIterator<Item = usize>) -> Vec<Key> {
    let mut wanted: BTreeSet<usize> = shards.into_iter().collect();
    let count = wanted.len();
    (0..).map(Key).filter(|key| wanted.remove(&shard_of(*key))).take(count).collect()
}

#[cfg(test)]
mod tests {
    use ringhold_actor::outbox::SHARDS;

    use super::*;

    #[test]
    fn each_shard_that_is_asked_has_a_key_of_its_own() {
        let keys = one_in_each(0..SHARDS);
        let shards: BTreeSet<usize> = keys.iter().map(|key| shard_of(*key)).collect();
        assert_eq!((keys.len(), shards.len()), (SHARDS, SHARDS));
        assert!(one_in_each([]).is_empty());
    }
}
