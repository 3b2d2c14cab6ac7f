//! The faults that the simulator injects into leases: see [`mod@crate::failpoint`].

crate::failpoints! {
    /// The injected fault.
    Failpoint {
        /// A lease is measured from the arrival of the response instead of the sending of the request.
        CountsFromTheAnswer,
        /// A new leader declares nodes dead as if earlier leaders had granted no leases.
        DoesNotWait,
        /// A leader grants leases without confirming that it is still the leader.
        GrantsWithoutMajority,
        /// A node keeps running its devices after its lease has expired.
        GoesOnWithout,
        /// A node whose log write hangs remains the leader and keeps its lease.
        IgnoresHungLog,
    }
}
