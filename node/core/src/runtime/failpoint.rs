//! The faults that the simulator injects into the mechanisms that recovery relies on: see
//! [`mod@ringhold_cluster::failpoint`].

ringhold_cluster::failpoints! {
    /// A fault to inject.
    Failpoint {
        /// A checkpoint claims to cover a few messages fewer than it contains, so that they are handled twice.
        CoversLess,
        /// A checkpoint claims to cover a few messages more than it contains, so that they are lost.
        CoversMore,
        /// The output of a committed actor type is released before it is durable.
        ReleasesEarly,
        /// A dead host's held output is released, although its successor produces that output again.
        KeepsHeld,
        /// A host starts from an older checkpoint than the last.
        BeginsOlder,
        /// A device that moves to another node loses some of the messages admitted since its checkpoint.
        LeavesBehind,
        /// A message that a client resends is handled again.
        TakesTwiceFromClients,
        /// A message that another device of the node resends is handled again.
        TakesTwiceFromDevices,
        /// A shard moves without its client marks.
        LeavesMarks,
        /// A host starts without the shards that have moved to its device since its checkpoint.
        ForgetsAdoptions,
        /// Shards move away without the held messages that their actors had sent.
        LeavesHeld,
        /// A checkpoint counts as committed before it is replicated.
        CommitsAlone,
        /// A device that starts on another node has no client marks.
        BeginsUnmarked,
        /// A device that fails over counts as having received its clients' messages to the new node's other devices.
        BeginsCaughtUp,
        /// Shards that came from other nodes share a client's mark wherever their marks were equal.
        SharesMarks,
        /// A node reports that the cluster has settled as soon as the node itself is idle.
        SettlesAlone,
        /// The devices of a snapshot are cut without holding their output.
        CutsApart,
        /// A device starts from its node's disk without comparing its checkpoints with the replicas.
        TrustsOwnDisk,
        /// A checkpoint counts as committed on fewer disks than `min_copies`.
        IgnoresMinCopies,
        /// A node whose disk hangs never steps down.
        IgnoresHungDisk,
        /// Shards move although a device has failed over and not started yet.
        MovesBeforeStart,
        /// A device assumes that it has already run a broadcast that a client resends.
        DropsResentBroadcasts,
        /// A device starts without the idempotency keys in its checkpoint.
        ForgetsKeys,
        /// A shard accepts the offsets of a producer's new instance from the start.
        ForgetsOffsets,
        /// A device starts without the dead letters in its checkpoint.
        ForgetsLetters,
        /// A dead letter stays after its retry.
        KeepsRetriedLetters,
        /// Consumers see events before their checkpoint is durable.
        ShowsEventsEarly,
        /// Shards move away without the events of their last cut.
        LeavesEvents,
        /// In a deploy, a node stops without waiting for the messages of other nodes.
        SwitchesAlone,
        /// In a deploy, a node reports that it has stopped while its devices still run.
        ReportsStopEarly,
        /// The checks before a deploy miss the actors that it cannot convert, as if those were written just afterwards.
        MissesMisfits,
        /// A tell becomes a dead letter if its queue has been full for `queues.refuse_after`.
        RefusesTellsWhenBusy,
        /// A tell becomes a dead letter if its stopping node has no room for it.
        RefusesTellsWhenStopping,
    }
}
