//! The dedicated client of a producer's instance, and its requests to the shards.

use std::ops::Range;
use std::sync::atomic::Ordering::SeqCst;

use ringhold_actor::id::{ActorId, Key, SHARDS, TypeId};
use ringhold_actor::message::Kind;
use ringhold_wire::producer::{Claim, DIRECTORY_SHARD, Request, Response, encode};
use ringhold_wire::wire::decode;
use tokio::time::Instant;

use crate::client::asked::Asked;
use crate::client::many::LIMIT_MAX;
use crate::client::outbox::Outbox;
use crate::client::shared::Extra;
use crate::client::{AskError, Client, Error};

/// The receivers of requests need a type that is not a client's. No dispatcher reads it.
const RECEIVER_TYPE: TypeId = TypeId(1);

pub(super) struct Instance {
    pub client: Client,
}

impl Instance {
    /// Connects like `parent`, but first to the nodes that it is connected to.
    pub async fn connect(parent: &Client) -> Result<Instance, Error> {
        let client = Client::connect(parent.options_for_sibling()).await?;
        client.shared().is_producer.store(true, SeqCst);
        Ok(Instance { client })
    }

    /// Opens or deletes a producer durably. Returns the new claim, the position and the fingerprint.
    pub async fn claim(&self, request: &Request) -> Result<(Claim, u64, Vec<u8>), Error> {
        let _hurry = self.client.shared().hurry_for_now();
        self.ask(request).await?;
        self.client.shared().until_durable().await?;
        match self.ask(&Request::Read).await? {
            Response::Entry { claim, position, fingerprint } => Ok((claim, position, fingerprint)),
            _ => Err(self.unexpected()),
        }
    }

    /// Sends a request to the directory.
    pub async fn ask(&self, request: &Request) -> Result<Response, Error> {
        Ok(self.ask_shards(request, DIRECTORY_SHARD..DIRECTORY_SHARD + 1).await?.remove(0))
    }

    /// Sends a request to every shard, and waits until that is durable.
    pub async fn ask_all_shards(&self, request: &Request) -> Result<Vec<Response>, Error> {
        let _hurry = self.client.shared().hurry_for_now();
        let responses = self.ask_shards(request, 0..SHARDS).await?;
        self.client.shared().until_durable().await.map(|()| responses)
    }

    /// Returns the response of each shard, in any order. A request is repeated if its answer is lost.
    pub async fn ask_shards(&self, request: &Request, shards: Range<usize>) -> Result<Vec<Response>, Error> {
        let (shared, payload) = (self.client.shared(), encode(request));
        let (mut open, mut responses): (Vec<usize>, _) = (shards.collect(), Vec::new());
        // A node may allow fewer asks than there are shards.
        let window = (self.client.welcome().asks_max as usize / 2).max(1);
        while !open.is_empty() {
            let mut sent = Vec::new();
            for shard in open.split_off(open.len().saturating_sub(window)) {
                sent.push((shard, self.send(shard, &payload).await?));
            }
            for (shard, mut asked) in sent {
                let answer = async { Ok(asked.reply(&String::new, |bytes| Ok(decode(bytes))).await) };
                match shared.unless_stuck(link_of(shard), answer).await? {
                    Ok(Ok(Response::Failed(failed))) => return Err(Error::Failed(failed)),
                    Ok(Ok(response)) => responses.push(response),
                    Err(AskError::ConnectionLost { .. }) => open.push(shard),
                    _ => return Err(self.unexpected()),
                }
            }
        }
        Ok(responses)
    }

    async fn send(&self, shard: usize, payload: &[u8]) -> Result<Asked, Error> {
        let (shared, to) = (self.client.shared(), ActorId::new(RECEIVER_TYPE, Key::of_shard(shard as u32)).into());
        let extra = Extra { bytes: payload.len(), is_tell: false };
        let push = || shared.try_ask_as(Kind::ProducerRequest, to, 0, extra, |room| room.copy_from_slice(payload));
        let ticket = shared.unless_stuck(link_of(shard), shared.when_room(push)).await?;
        let (client, deadline) = (self.client.clone(), Instant::now() + LIMIT_MAX);
        Ok(Asked { client, ticket: Some(ticket), deadline, limit: LIMIT_MAX })
    }

    pub fn unexpected(&self) -> Error {
        Error::Protocol { address: self.client.address(), detail: "unexpected answer about a producer".into() }
    }
}

fn link_of(shard: usize) -> impl Fn(&Outbox) -> Vec<usize> {
    move |outbox| vec![outbox.routes.of_shard(shard as u16)]
}
