//! Answers the queries of [`ringhold_wire::wire::query`].

use std::time::Duration;

use ringhold_cluster::state::WHOLE_REQUESTS_SINCE;
use ringhold_wire::wire::query::{Request, Response, TypeVersions};
use ringhold_wire::wire::{self, Code, Failed, admin};

use super::{Admin, layouts, peers, program};

/// How long another node may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

impl Admin {
    pub(super) async fn query(&self, query: Request) -> Result<Response, Failed> {
        match query {
            Request::TypeVersions => Ok(Response::TypeVersions(self.type_versions())),
            Request::IsCommitted(of) => {
                let mut devices = self.router.devices().iter();
                Ok(Response::IsCommitted(devices.all(|device| device.gateway.lock().journal.commits(of))))
            }
            Request::LetterDetails { node, .. } if node != self.router.cluster.number() => {
                self.query_at(node, query).await
            }
            Request::LetterDetails { numbers, .. } => self.letters.details(numbers).await.map(Response::LetterDetails),
            Request::MayClaimBatches => {
                Ok(Response::MayClaimBatches(self.router.cluster.state().version() >= Some(WHOLE_REQUESTS_SINCE)))
            }
            Request::Schema { node, layout_hash } => {
                let schema = self.schema(layout_hash).await;
                let state = self.router.cluster.state();
                let runs_it = state.types().into_iter().find(|((_, hash), _)| *hash == layout_hash);
                let other = node.map(|node| runs_it.map_or(node, |(_, nodes)| nodes[0]));
                match other.filter(|other| schema.is_none() && *other != self.router.cluster.number()) {
                    Some(other) => self.query_at(other, Request::Schema { node: None, layout_hash }).await,
                    None => Ok(Response::Schema(schema.map(Box::new))),
                }
            }
            Request::FormerMessages => Ok(Response::FormerMessages(layouts::former_messages(&self.router.registry))),
            Request::StoredMessages(of) => self.stored_messages(of).await.map(Response::StoredMessages),
            Request::StoppedDevices => Ok(Response::StoppedDevices(self.stopped_devices().await)),
            query => program::answer(&self.router.cluster, &query).await.unwrap_or_else(|| {
                let text =
                    "cannot answer the query: the node runs an earlier release than the client. Upgrade the node first";
                Err(Failed::new(Code::UpgradeRequired, text))
            }),
        }
    }

    async fn query_at(&self, node: u32, query: Request) -> Result<Response, Failed> {
        let cluster = &self.router.cluster;
        let state = cluster.state();
        let release = |node| state.nodes.get(&node).map(|member| &member.release);
        // A release without queries cannot decode the request.
        if release(node) != release(cluster.number()) {
            return Err(Failed::new(Code::UpgradeRequired, format!("cannot ask node {node}: it runs another release")));
        }
        match peers::query(cluster, node, query.into(), PEER_TIMEOUT).await? {
            wire::Response::Cluster(admin::Response::Query(answer)) => Ok(answer),
            _ => Err(peers::unexpected()),
        }
    }

    fn type_versions(&self) -> TypeVersions {
        let mut versions = TypeVersions::default();
        for of in self.router.registry.types() {
            versions.insert(of.type_id, of.layout_hash, of.version);
        }
        versions
    }
}
