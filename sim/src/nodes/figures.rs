//! The counters of a run.

use crate::driver::counters;

counters! {
    /// The counters of a run, which show how much it exercised.
    pub struct Figures {
        pub answers: u64,
        pub reconnects: u64,
        pub power_failures: u64,
        pub stops: u64,
        pub cuts: u64,
        /// How often a node was paused, and how often all nodes lost power at once.
        pub pauses: u64,
        pub full_stops: u64,
        /// How often a node's network was slowed, and how often half of the nodes could not reach the others.
        pub slowed: u64,
        pub splits: u64,
        /// Nodes that joined later, and nodes that were removed.
        pub joined: u64,
        pub left: u64,
        /// Nodes that were declared dead while they were alive.
        pub given_up: u64,
        /// Devices that failed over to another node.
        pub failovers: u64,
        pub device_restarts: u64,
        /// How often shards moved between devices, how many of these moves were between nodes, and how many were cancelled.
        pub migrations: u64,
        pub between_nodes: u64,
        pub called_off: u64,
        pub writes_lost: u64,
        pub datagrams: u64,
        /// Tables that were compared with the model, how many of these were partial, and snapshots or reads that failed.
        pub tables: u64,
        pub tables_partial: u64,
        pub tables_failed: u64,
        /// Rows that feeds reported.
        pub changes: u64,
        /// Imports and deletions that were acknowledged.
        pub edits: u64,
        /// Revisions that were deployed.
        pub deploys: u64,
        /// The longest wait for all replies, among the clients that started after a node had died permanently.
        pub failover_ms: u64,
        ..disks: DiskFigures,
    }
}

counters! {
    /// Counts of disk faults. Faults that changed nothing are not counted.
    pub struct DiskFigures {
        pub bit_flips: u64,
        pub truncations: u64,
        pub synced_writes_lost: u64,
        /// Rollbacks of the checkpoints alone, and of whole disks.
        pub store_rollbacks: u64,
        pub disk_rollbacks: u64,
        /// How often two disks were damaged at once.
        pub second_disks: u64,
        /// Copies that lost their newest state, on the device's own node and on its replicas.
        pub owners_damaged: u64,
        pub replicas_damaged: u64,
        /// Nodes that stopped because their Raft log was damaged, and rejoined with an empty disk.
        pub replaced: u64,
        pub hangs: u64,
        pub step_downs: u64,
        /// Backups that were compared with the model, and backups that failed.
        pub backups: u64,
        pub backups_failed: u64,
    }
}
