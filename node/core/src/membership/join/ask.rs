//! Asks other nodes for their program, and to admit this node to their cluster.

use ringhold_cluster::peers::CallError;
use ringhold_cluster::state::Refused;
use ringhold_wire::wire::program::RevisionSource;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::super::MembershipRecord;
use super::super::calls::call;
use super::super::protocol::{Join, Joined, Message, NotJoined, Reply};
use super::record::{joined_through, keep, keep_joined_through, keep_joined_with_source};
use super::{ATTEMPT_TIMEOUT, Error, JOIN_TIMEOUT, Joining, LOG_INTERVAL, PAUSE, each};

impl Joining<'_> {
    /// Joins the cluster of one of the nodes in the configuration.
    pub(super) async fn join(&self) -> Result<MembershipRecord, Error> {
        let (address, Joined { number, cluster, cluster_name }) =
            self.ask_until_answered(|address| async move { self.ask_to_join(&address).await }).await?;
        let belongs = MembershipRecord { cluster, cluster_name, number, founder: false };
        keep_joined_through(&self.options.log, &address)?;
        if self.member().has_source() {
            keep_joined_with_source(&self.options.log)?;
        }
        keep(&self.options.log, &belongs)?;
        tracing::info!("joined cluster `{}` as node {number}", belongs.cluster_name);
        Ok(belongs)
    }

    /// Asks one of the nodes in the configuration for the source file that a new node is to run.
    pub(super) async fn program(&self) -> Result<Option<RevisionSource>, Error> {
        let message = &Message::Program { cluster_name: self.options.node.cluster.clone() };
        let ask = |address: String| async move {
            match self.cluster.call(&address, message, ATTEMPT_TIMEOUT).await {
                Ok(Reply::Program(answer)) => Ok(answer),
                Ok(_) => Ok(Err(NotJoined::NotNow("unexpected response".into()))),
                // The node cannot decode the request, so its cluster keeps no program.
                Err(CallError::Answered { .. }) => Ok(Ok(None)),
                Err(why) => Err(why),
            }
        };
        Ok(self.ask_until_answered(ask).await?.1.map(|source| *source))
    }

    /// Asks the nodes in the configuration until one answers or refuses for good. Returns its address and its answer.
    async fn ask_until_answered<T, F>(&self, ask: impl Fn(String) -> F) -> Result<(String, T), Error>
    where
        F: Future<Output = Result<Result<T, NotJoined>, CallError>>,
    {
        self.waits_for.set("it waits for one of the nodes in `node.join`");
        let addresses = self.addresses()?;
        let deadline = Instant::now() + JOIN_TIMEOUT;
        loop {
            let (mut failed, mut strangers) = (Vec::new(), Vec::new());
            let mut present = self.present_at(&addresses);
            while let Some(Ok((address, reached))) = present.join_next().await {
                // Ask one node at a time, or two nodes could both admit this one.
                let asked = match reached {
                    Ok(()) => ask(address.clone()).await,
                    Err(why) => Err(why),
                };
                match asked {
                    Ok(Ok(answer)) => return Ok((address, answer)),
                    Ok(Err(NotJoined::NotNow(why))) => failed.push((address, why)),
                    Ok(Err(NotJoined::Refused(Refused::NameTaken { .. }))) if self.takes_another_name() => {
                        failed.push((address, "its name is taken".into()));
                    }
                    Ok(Err(why @ NotJoined::OtherName { .. })) => {
                        failed.push((address.clone(), why.to_string()));
                        strangers.push(Error::NotJoined { address, why });
                    }
                    Ok(Err(why)) => return Err(Error::NotJoined { address, why }),
                    Err(why) => {
                        failed.push((address, why.to_string()));
                        if let CallError::Stranger { .. } = why {
                            strangers.push(Error::Stranger(why));
                        }
                    }
                }
            }
            // One address may belong to another cluster's node by now. If all do, the configuration is wrong.
            if strangers.len() == addresses.len() {
                return Err(strangers.swap_remove(0));
            }
            if Instant::now() >= deadline {
                return Err(Error::Unreachable(failed));
            }
            self.say(&format!("to be admitted to a cluster: {}", each(&failed)));
            sleep(PAUSE).await;
        }
    }

    /// Returns the addresses in the configuration, and that of the node that has admitted this one, if any.
    fn addresses(&self) -> Result<Vec<String>, Error> {
        let mut addresses = self.options.join.clone();
        addresses.extend(joined_through(&self.options.log)?.filter(|before| !self.options.join.contains(before)));
        Ok(addresses)
    }

    /// Connects to all of these addresses concurrently. Yields the results in the order of completion.
    fn present_at(&self, addresses: &[String]) -> JoinSet<(String, Result<(), CallError>)> {
        let mut present = JoinSet::new();
        for address in addresses.iter().cloned() {
            let peers = self.cluster.peers.clone();
            present.spawn(async move {
                let reached = call(&peers, &address, None, &Message::Present, ATTEMPT_TIMEOUT).await;
                (address, reached.map(|_| ()))
            });
        }
        present
    }

    async fn ask_to_join(&self, address: &str) -> Result<Result<Joined, NotJoined>, CallError> {
        let cluster_name = self.options.node.cluster.clone();
        let join = Join { cluster_name, member: self.member(), devices: self.options.devices.clone() };
        match self.cluster.call(address, &Message::Join(Box::new(join)), ATTEMPT_TIMEOUT).await {
            Ok(Reply::Joined(joined)) => Ok(joined),
            Ok(_) => Ok(Err(NotJoined::NotNow("unexpected response".into()))),
            Err(why) => Err(why),
        }
    }

    /// Sends the cluster the current address of a node that has joined but never received the Raft log. The members may
    /// have been unable to reach the address with which it joined. Returns the reason for the wait.
    ///
    /// Call this only on a node without a log. Such a node has run no devices yet, so the cluster cannot mistake any
    /// state for lost.
    pub(super) async fn ask_for_log(&self, belongs: &MembershipRecord) -> Result<String, Error> {
        let own = self.cluster.address();
        let waits = format!(
            "for the cluster's log, which no other node has sent to it at {own}. Can all other nodes reach this address (UDP)? If not, \
             correct `node.advertise` or `node.listen`, and start it again"
        );
        if self.asked.lock().is_some_and(|asked| asked.elapsed() < LOG_INTERVAL) {
            return Ok(waits);
        }
        let addresses = self.addresses()?;
        let mut failed = Vec::new();
        let mut present = self.present_at(&addresses);
        while let Some(Ok((address, reached))) = present.join_next().await {
            let asked = match reached {
                Ok(()) => self.ask_to_join(&address).await,
                Err(why) => Err(why),
            };
            match asked {
                Ok(Ok(joined)) if joined.number == belongs.number => {
                    *self.asked.lock() = Some(Instant::now());
                    return Ok(waits);
                }
                Ok(Ok(_)) => failed.push((address, "it belongs to another cluster".into())),
                Ok(Err(why)) => failed.push((address, why.to_string())),
                Err(why) => failed.push((address, why.to_string())),
            }
        }
        Ok(match failed.is_empty() {
            true => format!("{waits}, with a member's address in `node.join`"),
            false => format!("for the cluster's log, and no member has agreed to send it: {}", each(&failed)),
        })
    }
}
