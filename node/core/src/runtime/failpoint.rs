//! The faults that the simulator injects into what recovery relies on: see [`mod@ringhold_cluster::failpoint`].

ringhold_cluster::failpoints! {
    /// A fault to inject.
    Failpoint {
        /// A checkpoint covers a few messages less than it holds, so that they are handled twice.
        CoversLess,
        /// A checkpoint covers a few messages more than it holds, so that they are lost.
        CoversMore,
        /// What a committed actor type sends goes out before it is durable.
        ReleasesEarly,
        /// What a dead host had sent goes out in addition to what its successor sends for the same messages.
        KeepsHeld,
        /// A host starts from an older checkpoint than the last.
        BeginsOlder,
        /// A device that moves to another node leaves behind some of what it was given since its checkpoint.
        LeavesBehind,
        /// A message that a client resends is handled again.
        TakesTwiceFromClients,
        /// A message that another device of the node resends is handled again.
        TakesTwiceFromDevices,
        /// A shard moves without its marks of clients.
        LeavesMarks,
        /// A host starts without the shards that have moved to its device since its checkpoint.
        ForgetsAdoptions,
        /// Shards move away without the held messages that their actors had sent.
        LeavesHeld,
        /// A checkpoint counts as committed before its copies exist.
        CommitsAlone,
        /// A device that starts on another node knows nothing of clients.
        BeginsUnmarked,
        /// A device that starts on another node counts as having received what its clients send to that node's other devices.
        BeginsCaughtUp,
        /// Shards that came from other nodes share a client's mark where it was the same.
        SharesMarks,
        /// A node says that all is done once it is idle itself.
        SettlesAlone,
        /// The devices of a snapshot are cut without holding their output.
        CutsApart,
        /// A device starts from its node's disk without comparing that with the replicas.
        TrustsOwnDisk,
        /// A checkpoint counts as committed on fewer disks than `min_copies`.
        IgnoresMinCopies,
        /// A node whose disk hangs never steps down.
        IgnoresHungDisk,
    }
}
