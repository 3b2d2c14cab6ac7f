//! Dispatches messages and requests from other nodes to the responsible part of this node.

use std::sync::Arc;

use ringhold_cluster::fault::Fault;
use ringhold_cluster::peers::lane::LaneStream;
use ringhold_cluster::state::NodeNumber;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::Failed;

use crate::membership::{
    BackupRequest, BackupResponse, Inlet, MigrationRequest, MigrationResponse, SnapshotRequest, SnapshotResponse,
    TableRequest, TableResponse,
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

    fn backing(&self, asked: BackupRequest) -> BoxFuture<'_, Result<BackupResponse, Failed>> {
        Box::pin(self.snapshots.answer_legacy_backup(asked))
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
