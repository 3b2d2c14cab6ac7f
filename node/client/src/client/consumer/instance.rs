//! The dedicated client of a consumer's instance, and its requests to the nodes that own the shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::id::{SHARDS, TypeId};
use ringhold_actor::schema::Schema;
use ringhold_wire::wire::events::{Action, Claim, Page, Position, Response};
use ringhold_wire::wire::receipt::Receipt;
use ringhold_wire::wire::{self, admin};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{events_response, unexpected};
use crate::client::link::{self, Link};
use crate::client::{BACKOFF_MIN, Client, Code, Error, refusal};

/// How often the table of shard owners is fetched. No message tells a consumer that shards have moved.
const OWNERS_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may take for a page, including its wait for events.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a request checks whether its link has connected.
const CONNECT_INTERVAL: Duration = Duration::from_millis(2);
/// A restored cluster has earlier positions, and may have given the claim to another instance.
const OTHER_CLUSTER: &str = "the consumer is fenced: its cluster was restored or replaced. Open it again";

pub(super) struct Instance {
    pub client: Client,
    claim: Claim,
    /// The id of the cluster that has issued the claim.
    home: String,
    /// For each shard, the highest position that this instance has made durable.
    acked: Mutex<Vec<u64>>,
}

impl Instance {
    pub fn new(client: Client, claim: Claim, home: String) -> Arc<Instance> {
        Arc::new(Instance { client, claim, home, acked: Mutex::new(vec![0; SHARDS]) })
    }

    /// Opens a consumer, and waits until every shard has fenced its earlier instances.
    pub async fn open(parent: &Client, type_id: TypeId, name: &str) -> Result<Arc<Instance>, Error> {
        let mut options = parent.options_for_sibling();
        // Events are converted here, so the nodes need not support this program's layouts.
        options.types.clear();
        // Any node accepts an administrator's link, but only a shard's owner has its events.
        options.admin = false;
        let mut random = [0; 8];
        options.network.random(&mut random);
        let client = Client::connect(options).await?;
        let home = client.welcome().home;
        let open = Action::Open { type_id, name: name.into(), instance: u64::from_le_bytes(random) };
        let Response::Opened { claim, is_ready } = client.ask_about_consumers(open).await? else {
            return Err(unexpected(&client));
        };
        let instance = Instance::new(client, claim, home);
        instance.store((0..SHARDS as u16).map(|shard| Position { shard, number: 0 }).collect()).await?;
        if !is_ready {
            instance.client.ask_about_consumers(Action::Ready(claim)).await?;
        }
        Ok(instance)
    }

    pub fn receipt(&self, positions: Vec<Position>) -> Receipt {
        Receipt { home: self.home.clone(), claim: self.claim, positions }
    }

    /// Keeps the client's routes current.
    pub async fn watch_owners(self: Arc<Instance>) {
        for round in 0..usize::MAX {
            sleep(OWNERS_INTERVAL).await;
            link::poll_owners(self.client.shared(), round).await;
        }
    }

    /// Returns those of the positions, one for each shard, that are not durable yet.
    pub fn unacknowledged(&self, numbers: &[u64]) -> Vec<Position> {
        let acked = self.acked.lock();
        let ahead = (0..).zip(numbers).zip(acked.iter()).filter(|((_, number), acked)| number > acked);
        ahead.map(|((shard, &number), _)| Position { shard, number }).collect()
    }

    /// Reads a page from the node of this link.
    pub async fn read(&self, link: &Link, after: Vec<Position>, bytes_max: u32) -> Result<Page, Error> {
        let read = Action::Read { claim: self.claim, after, bytes_max };
        match events_response(&self.client, self.ask(link, read.into(), PAGE_TIMEOUT).await?)? {
            Response::Page(page) => Ok(page),
            _ => Err(unexpected(&self.client)),
        }
    }

    /// Asks the node of this link for the schema of a layout in which it stores events.
    pub async fn schema(&self, link: &Link, layout_hash: u64) -> Result<Option<Schema>, Error> {
        let node = self.client.shared().outbox.lock().routes.nodes()[link.index].number;
        let request = wire::Request::Cluster(admin::Request::Schema { node: Some(node), layout_hash });
        match self.ask(link, request, PAGE_TIMEOUT).await? {
            wire::Response::Cluster(admin::Response::Schema(schema)) => Ok(schema.map(|schema| *schema)),
            other => Err(self.client.unexpected(&other)),
        }
    }

    /// Whether a request that has failed with this error may succeed later.
    pub fn may_retry(&self, error: &Error) -> bool {
        error.is_transient() && self.client.shared().outbox.lock().failed.is_none()
    }

    /// Makes positions durable.
    pub async fn ack(self: &Arc<Instance>, positions: &[Position]) -> Result<(), Error> {
        let mut open = positions.to_vec();
        {
            let acked = self.acked.lock();
            open.retain(|position| position.number > acked[usize::from(position.shard)]);
        }
        self.store(open).await
    }

    /// Stores positions again if a page has events before them. Their device has then gone back to an earlier checkpoint, and would
    /// send the same page forever.
    pub async fn repeat_acks(self: &Arc<Instance>, page: &Page) -> Result<(), Error> {
        let mut behind = BTreeMap::new();
        {
            let acked = self.acked.lock();
            let gaps = page.gaps.iter().map(|gap| Position { number: gap.end.number.saturating_sub(1), ..gap.end });
            for Position { shard, number } in gaps.chain(page.runs.iter().map(|run| run.first)) {
                behind.extend(
                    acked.get(usize::from(shard)).filter(|acked| number < **acked).map(|acked| (shard, *acked)),
                );
            }
        }
        self.store(behind.into_iter().map(|(shard, number)| Position { shard, number }).collect()).await
    }

    /// Sends positions to the owners of their shards until all are durable.
    pub async fn store(self: &Arc<Instance>, mut open: Vec<Position>) -> Result<(), Error> {
        let rounds = async {
            for round in 0.. {
                self.try_store(&mut open).await?;
                if open.is_empty() {
                    break;
                }
                sleep(BACKOFF_MIN).await;
                link::poll_owners(self.client.shared(), round).await;
            }
            Ok(())
        };
        let waited = self.client.shared().options.stuck_after;
        let late = Error::Timeout { doing: "storing a consumer's position in every shard", waited };
        timeout(waited, rounds).await.unwrap_or(Err(late))
    }

    /// Asks each owner once, and removes the positions that have become durable.
    async fn try_store(self: &Arc<Instance>, open: &mut Vec<Position>) -> Result<(), Error> {
        let mut requests = JoinSet::new();
        for (link, positions) in self.by_owner(open) {
            requests.spawn(self.clone().store_at(link, positions));
        }
        let mut is_durable = vec![false; SHARDS];
        while let Some(stored) = requests.join_next().await {
            for shard in stored.map_err(|_| Error::Closed)?? {
                *is_durable.get_mut(usize::from(shard)).ok_or_else(|| unexpected(&self.client))? = true;
            }
        }
        let mut acked = self.acked.lock();
        for Position { shard, number } in open.extract_if(.., |position| is_durable[usize::from(position.shard)]) {
            let acked = &mut acked[usize::from(shard)];
            *acked = number.max(*acked);
        }
        Ok(())
    }

    /// Sends positions to one node, and returns the shards in which they have become durable.
    async fn store_at(self: Arc<Instance>, link: Arc<Link>, positions: Vec<Position>) -> Result<Vec<u16>, Error> {
        let shard = positions[0].shard;
        let ack = Action::Ack { claim: self.claim, positions };
        let response = tokio::select! {
            biased;
            response = self.ask(&link, ack.into(), Duration::MAX) => response,
            () = self.has_moved(&link, shard) => return Ok(Vec::new()),
        };
        match response.and_then(|response| events_response(&self.client, response)) {
            Ok(Response::Acked(shards)) => Ok(shards),
            Ok(_) => Err(unexpected(&self.client)),
            Err(error) if self.may_retry(&error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn by_owner(&self, positions: &[Position]) -> Vec<(Arc<Link>, Vec<Position>)> {
        let outbox = self.client.shared().outbox.lock();
        let mut by_link = BTreeMap::<usize, Vec<Position>>::new();
        for position in positions {
            by_link.entry(outbox.routes.of_shard(position.shard)).or_default().push(*position);
        }
        by_link.into_iter().map(|(index, positions)| (outbox.links[index].link.clone(), positions)).collect()
    }

    /// Returns the links to the nodes that own shards.
    pub fn owners(&self) -> Vec<Arc<Link>> {
        let outbox = self.client.shared().outbox.lock();
        outbox.routes.owners().map(|index| outbox.links[index].link.clone()).collect()
    }

    /// Sends a request to the node of this link, and connects to it if necessary.
    async fn ask(&self, link: &Link, request: wire::Request, limit: Duration) -> Result<wire::Response, Error> {
        let answer = async {
            self.connect(link).await?;
            if link.welcome().is_some_and(|welcome| welcome.home != self.home) {
                return Err(refusal(Code::ConsumerFenced, OTHER_CLUSTER));
            }
            link::request_at(link, &request).await
        };
        self.client.within(&request, limit, answer).await
    }

    /// Waits until the link is connected.
    ///
    /// # Errors
    /// If the client has failed, or the link's node no longer owns shards.
    async fn connect(&self, link: &Link) -> Result<(), Error> {
        let mut pause = CONNECT_INTERVAL;
        while link.connection().is_none() {
            if let Some(error) = self.client.shared().outbox.lock().failed.clone() {
                return Err(error);
            }
            if !self.owners().iter().any(|owner| owner.index == link.index) {
                link.cancel_want();
                return Err(refusal(Code::ShardsMoving, "the node no longer owns shards"));
            }
            link.want();
            sleep(pause).await;
            pause = BACKOFF_MIN.min(pause * 2);
        }
        Ok(())
    }

    /// Resolves once another link leads to the shard. The node of this link may be dead, and never answer.
    async fn has_moved(&self, link: &Link, shard: u16) {
        let shared = self.client.shared();
        for round in 0.. {
            sleep(OWNERS_INTERVAL).await;
            link::poll_owners(shared, round).await;
            if shared.outbox.lock().routes.of_shard(shard) != link.index {
                return;
            }
        }
    }
}
