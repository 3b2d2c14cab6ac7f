//! The faults that the simulator injects into leases: see [`mod@crate::failpoint`].

crate::failpoints! {
    /// The injected fault.
    Failpoint {
        /// A lease counts from when the answer arrived.
        CountsFromTheAnswer,
        /// A new leader gives nodes up as if earlier leaders had granted nothing.
        DoesNotWait,
        /// A leader grants leases without knowing whether it still leads.
        GrantsWithoutMajority,
        /// A node that has held its lease once goes on without it.
        GoesOnWithout,
        /// A node whose log write never ends keeps leading and keeps its lease.
        IgnoresHungLog,
    }
}
