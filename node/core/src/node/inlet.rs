//! Dispatches messages and requests from other nodes to the responsible part of this node.

use std::sync::Arc;

use ringhold_cluster::fault::Fault;
use ringhold_cluster::peers::lane::LaneStream;
use ringhold_cluster::state::NodeNumber;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::Failed;

use crate::membership::{
    Inlet, MigrationRequest, MigrationResponse, SnapshotRequest, SnapshotResponse, TableRequest, TableResponse,
};
use crate::messaging::{Router, lanes};
use crate::migration::Migrator;
use crate::query::Tables;
use crate::snapshot::Snapshots;
use crate::telemetry::health::{self, Pulse};

/// Receives messages and requests from other nodes.
pub(super) struct PeerInlet {
    pub router: Arc<Router>,
    pub migrator: Arc<Migrator>,
    pub snapshots: Snapshots,
    pub tables: Tables,
    pub pulse: Arc<Pulse>,
}

impl Inlet for PeerInlet {
    fn take_from(&self, node: NodeNumber, stream: LaneStream) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(lanes::receive(&self.router, node, stream))
    }

    fn moving(&self, node: NodeNumber, asked: MigrationRequest) -> BoxFuture<'_, Result<MigrationResponse, String>> {
        Box::pin(self.migrator.clone().answer_moving(node, asked))
    }

    fn snapshot(&self, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotResponse, Failed>> {
        self.snapshots.answer(request)
    }

    fn table(&self, asked: TableRequest) -> BoxFuture<'_, TableResponse> {
        self.tables.answer(asked)
    }

    fn serves(&self) -> bool {
        health::node::report(&self.router, &self.pulse).serving.ok
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringhold_actor::registry::Registry;
    use ringhold_wire::wire::Code;
    use tokio::time::timeout;

    use super::*;
    use crate::config::{self, Config};
    use crate::membership::{Purpose, Reached, SnapshotStep};
    use crate::node::{Environment, Node};

    const PATIENCE: Duration = Duration::from_secs(120);

    async fn step(inlet: &dyn Inlet, id: u64, step: SnapshotStep) -> Result<Reached, Failed> {
        loop {
            let request = SnapshotRequest::Step { id, purpose: Purpose::Backup, step };
            if let SnapshotResponse::Reached(Some(reached)) = inlet.snapshot(request).await? {
                return Ok(reached);
            }
        }
    }

    /// Holds the node for a new backup, and returns its id. A busy machine may need several attempts.
    async fn hold(inlet: &dyn Inlet, first_id: u64) -> u64 {
        for id in first_id..first_id + 20 {
            if step(inlet, id, SnapshotStep::Still).await.is_ok() && step(inlet, id, SnapshotStep::Hold).await.is_ok() {
                return id;
            }
        }
        panic!("the node never held its devices");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow"]
    async fn a_coordinator_gets_a_backup_and_cannot_hold_the_node_forever() {
        let data = tempfile::tempdir().unwrap();
        let device = config::Device {
            kind: config::DeviceKind::Cpu,
            workers: Some(1),
            host: config::Host::InProcess,
            ..Default::default()
        };
        let mut config = Config { devices: config::Devices(vec![device]), ..Config::default() };
        config.node.listen = "127.0.0.1:0".parse().unwrap();
        config.node.data_dir = data.path().into();
        let mut registry = Registry::new();
        registry.register::<crate::shipped::counter::Actor>().unwrap();
        let node = Node::start(&config, registry, Environment::real(&config).unwrap()).await.unwrap();
        let (inlet, device) = (&*node._inlet, node.router.routes.present().next().unwrap().clone());

        let id = hold(inlet, 100).await;
        assert!(timeout(Duration::ZERO, device.checkpointing.hold()).await.is_err(), "no checkpoint may begin");
        drop(timeout(PATIENCE, device.checkpointing.hold()).await.expect("an abandoned hold expires"));
        for late in [SnapshotStep::Pin, SnapshotStep::Release] {
            assert_eq!(step(inlet, id, late).await.unwrap_err().code(), Code::Unavailable);
        }

        let id = hold(inlet, 200).await;
        assert_eq!(step(inlet, id, SnapshotStep::Pin).await.unwrap().chains.len(), 1);
        step(inlet, id, SnapshotStep::Release).await.unwrap();
        drop(timeout(PATIENCE, device.checkpointing.hold()).await.expect("checkpoints resume"));
        let part = SnapshotRequest::Part { id, device: device.number, number: 0 };
        assert!(matches!(inlet.snapshot(part.clone()).await, Ok(SnapshotResponse::Part(_))));
        inlet.snapshot(SnapshotRequest::Close { id, purpose: Purpose::Backup }).await.unwrap();
        assert_eq!(inlet.snapshot(part).await.unwrap_err().code(), Code::NotFound);
        drop(device);
        node.drain().await;
    }
}
