//! Error codes, and the one table that maps each to a Python exception, an HTTP status and an exit code.
//!
//! `.ci/references.py` generates `docs/reference/errors.md` from the rows below, so keep each row in the same format.
//!
//! A code's number and name never change. Numbers below 64 are the [`Reason`]s for which a message was not handled. Nodes send the
//! numbers below 128, and clients use the others for failures that they detect themselves.

use std::fmt;

use ringhold_actor::message::Reason;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Whether a failed operation may be repeated unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// A retry cannot apply the operation twice, and may succeed after a pause.
    Safe,
    /// The operation may have taken effect. Retry it only if it is idempotent.
    Unsafe,
    /// The operation fails again until the request, the certificate or the configuration changes.
    Useless,
}

/// One row of the table.
struct Row {
    name: &'static str,
    python: &'static str,
    http_status: u16,
    http_kind: &'static str,
    exit_code: u8,
    retry: Retry,
}

macro_rules! codes {
    ($(
        $(#[doc = $meaning:literal])+
        $number:literal $code:ident $name:literal => $python:ident, $status:literal $kind:ident, $exit:literal, $retry:ident;
    )*) => {
        /// The cause of an error, for programs. Later releases add codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        #[non_exhaustive]
        pub enum Code {
            $($(#[doc = $meaning])+ $code = $number,)*
        }

        impl Code {
            /// All codes, in the order of their numbers.
            pub const ALL: &[Code] = &[$(Code::$code,)*];

            const fn row(self) -> Row {
                match self {
                    $(Code::$code => Row {
                        name: $name,
                        python: stringify!($python),
                        http_status: $status,
                        http_kind: stringify!($kind),
                        exit_code: $exit,
                        retry: Retry::$retry,
                    },)*
                }
            }
        }
    };
}

// number, Rust variant, name => Python exception, HTTP status and kind, exit code, retry
codes! {
    /// The cluster has no such actor type.
    1 UnknownType "unknown_type" => UnknownType, 404 unknown_type, 2, Useless;
    /// The payload is not a message of the actor's type.
    2 Malformed "malformed" => MessageError, 400 invalid, 2, Useless;
    /// The message, or the reply of its type, exceeds 1,000,000 bytes. The limit is 3,036 bytes for a broadcast, and on a GPU.
    3 TooLarge "too_large" => MessageError, 400 invalid, 2, Useless;
    /// The handler divided by zero.
    4 FaultDivisionByZero "fault_division_by_zero" => Fault, 422 fault, 5, Useless;
    /// The handler used an index that is out of bounds.
    5 FaultIndexOutOfBounds "fault_index_out_of_bounds" => Fault, 422 fault, 5, Useless;
    /// The handler called `clamp` with reversed bounds. Letters and outcomes that 0.3.0 has stored also have it for assertions, overflows and exceptions.
    6 FaultClampBounds "fault_clamp_bounds" => Fault, 422 fault, 5, Useless;
    /// A handler ran and gave no reply, or passed the ask on to an actor that could not take it.
    7 NoReply "no_reply" => Fault, 422 fault, 5, Unsafe;
    /// The device is full, and rejected the message.
    8 Rejected "rejected" => Overloaded, 429 overloaded, 5, Safe;
    /// The device was full, and dropped the message as its oldest.
    9 DroppedOldest "dropped_oldest" => Overloaded, 429 overloaded, 5, Safe;
    /// The device was full, and dropped the message as its newest.
    10 DroppedNewest "dropped_newest" => Overloaded, 429 overloaded, 5, Safe;
    /// The device failed and lost the state of its actors.
    11 StateLost "state_lost" => Error, 422 fault, 5, Unsafe;
    /// The node is stopping.
    12 Stopping "stopping" => Unreachable, 503 unreachable, 3, Safe;
    /// The actor does not exist.
    13 NoActor "no_actor" => NoActor, 404 no_actor, 5, Useless;
    /// No running device owns the actor.
    14 NoDevice "no_device" => Unreachable, 503 unreachable, 5, Safe;
    /// The message belongs to another actor type than its receiver.
    15 WrongType "wrong_type" => MessageError, 400 invalid, 2, Useless;
    /// The device is out of memory.
    16 OutOfMemory "out_of_memory" => Overloaded, 429 overloaded, 5, Safe;
    /// No answer arrived before the deadline.
    17 DeadlineExceeded "deadline_exceeded" => Deadline, 504 deadline, 6, Unsafe;
    /// The actor's node stopped or became unreachable before the reply.
    18 ConnectionLost "connection_lost" => Unreachable, 504 connection_lost, 3, Unsafe;
    /// The message stalled or crashed its worker twice, and was quarantined.
    19 Poison "poison" => Fault, 422 fault, 5, Useless;
    /// The node is shedding load.
    20 Overloaded "overloaded" => Overloaded, 429 overloaded, 5, Safe;
    /// The actor's node is unreachable.
    21 Unreachable "unreachable" => Unreachable, 503 unreachable, 3, Safe;
    /// An operator stopped the actor.
    22 Stopped "stopped" => Error, 422 fault, 5, Useless;
    /// The tenant has exhausted its quota.
    23 OverQuota "over_quota" => Overloaded, 429 overloaded, 5, Safe;
    /// The key has the same 64 bits as the key of another actor: both have one hash, or one is a name and the other a number.
    24 KeyCollision "key_collision" => Error, 409 conflict, 5, Useless;
    /// An `assert!` failed, or the handler reached `panic!` or `unreachable!`.
    25 FaultAssertion "fault_assertion" => Fault, 422 fault, 5, Useless;
    /// The result of a handler's arithmetic does not fit its type.
    26 FaultOverflow "fault_overflow" => Fault, 422 fault, 5, Useless;
    /// A Python handler raised an exception.
    27 FaultException "fault_exception" => Fault, 422 fault, 5, Useless;
    /// A state, a message or a handler's temporary values grew beyond their limit.
    28 FaultTooLarge "fault_too_large" => Fault, 422 fault, 5, Useless;

    /// The node gave a code that this release does not know.
    64 Unknown "unknown" => Error, 409 conflict, 1, Unsafe;
    /// The certificate's role or tenant does not allow the request.
    65 Denied "denied" => Denied, 403 denied, 1, Useless;
    /// The node rejected a value in the request.
    66 InvalidRequest "invalid_request" => Error, 409 conflict, 1, Useless;
    /// The node, device, tenant, setting, backup, producer, consumer or revision does not exist.
    67 NotFound "not_found" => Error, 409 conflict, 1, Useless;
    /// The state or configuration of the cluster does not allow the request.
    68 Conflict "conflict" => Error, 409 conflict, 1, Useless;
    /// A node has not started since the cluster was upgraded.
    69 UpgradeRequired "upgrade_required" => Error, 409 conflict, 1, Useless;
    /// The request needs checkpoints, which are disabled.
    70 NoCheckpoints "no_checkpoints" => Error, 409 conflict, 1, Useless;
    /// A node or device that the request needs is down, starting or busy.
    71 Unavailable "unavailable" => Error, 409 conflict, 1, Safe;
    /// The cluster has no leader or no quorum.
    72 NoQuorum "no_quorum" => Error, 409 conflict, 1, Safe;
    /// Shards are moving, or actors are being imported or deleted.
    73 ShardsMoving "shards_moving" => Error, 409 conflict, 1, Safe;
    /// The change may have been applied, completely or in part.
    74 OutcomeUnknown "outcome_unknown" => Error, 409 conflict, 1, Unsafe;
    /// A node cannot read or write its disk.
    75 Storage "storage" => Error, 409 conflict, 1, Unsafe;
    /// A node or device gave an unexpected answer.
    76 Internal "internal" => Error, 409 conflict, 1, Unsafe;
    /// The table or import uses another version of the actor type than a node.
    77 StateLayout "state_layout" => Error, 409 conflict, 1, Useless;
    /// The cluster cannot take a snapshot now.
    78 SnapshotUnavailable "snapshot_unavailable" => Unreachable, 503 unreachable, 1, Safe;
    /// The tenant has too many open snapshots.
    79 TooManySnapshots "too_many_snapshots" => Overloaded, 429 overloaded, 1, Safe;
    /// The idempotency key was already used for another message to this actor, or for another batch.
    80 IdempotencyKeyReused "idempotency_key_reused" => Error, 422 key_reused, 5, Useless;
    /// The tenant's idempotency keys fill their quota on the actor's device.
    81 TooManyIdempotencyKeys "too_many_idempotency_keys" => Overloaded, 429 overloaded, 5, Safe;
    /// The producer was opened again or deleted, so this instance may send nothing more.
    82 ProducerFenced "producer_fenced" => Error, 409 conflict, 1, Useless;
    /// The tenant has the maximum number of producers.
    83 TooManyProducers "too_many_producers" => Error, 409 conflict, 1, Useless;
    /// The consumer was opened again or deleted, so this instance may read and acknowledge nothing more.
    84 ConsumerFenced "consumer_fenced" => Error, 409 conflict, 1, Useless;
    /// The tenant has the maximum number of consumers.
    85 TooManyConsumers "too_many_consumers" => Error, 409 conflict, 1, Useless;
    /// Events were dropped before the consumer received them, and it does not accept gaps.
    86 EventGap "event_gap" => Error, 409 conflict, 1, Useless;

    /// The client rejected a key, message, filter, cursor or other argument.
    128 InvalidArgument "invalid_argument" => MessageError, 400 invalid, 2, Useless;
    /// The client's options lack an address or an actor type.
    129 ClientOptions "client_options" => Error, 502 failed, 2, Useless;
    /// The client cannot load its certificates or open a socket.
    130 ClientSetup "client_setup" => Error, 502 failed, 1, Useless;
    /// The client was closed.
    131 ClientClosed "client_closed" => Error, 503 unreachable, 1, Useless;
    /// The address cannot be resolved.
    132 UnknownAddress "unknown_address" => Unreachable, 503 unreachable, 2, Safe;
    /// No node answers, or the node is starting or stopping.
    133 NoConnection "no_connection" => Unreachable, 503 unreachable, 3, Safe;
    /// The connection was lost or stalled during a request or a flush.
    134 Interrupted "interrupted" => Unreachable, 503 unreachable, 3, Unsafe;
    /// The node belongs to a cluster that `cluster recover` has replaced.
    135 ReplacedCluster "replaced_cluster" => Unreachable, 503 unreachable, 3, Safe;
    /// The node admits no more clients now.
    136 TooManySessions "too_many_sessions" => Overloaded, 503 unreachable, 3, Safe;
    /// The node or the client does not accept the other's certificate.
    137 Certificate "certificate" => Denied, 502 failed, 4, Useless;
    /// The node runs a release with another protocol, or belongs to another cluster.
    138 Incompatible "incompatible" => Error, 502 failed, 4, Useless;
    /// The client was built with another version of an actor type than the node.
    139 ClientLayout "client_layout" => Error, 503 unreachable, 4, Useless;
    /// The node's answer violates the protocol.
    140 Protocol "protocol" => Error, 502 failed, 1, Unsafe;
    /// The actor's device stopped before the reply.
    141 DeviceStopped "device_stopped" => Unreachable, 504 connection_lost, 5, Unsafe;
    /// Some devices cannot be read now, so the table would be incomplete.
    142 Incomplete "incomplete" => Unreachable, 503 unreachable, 1, Safe;
    /// The client cannot write a backup or a certificate to its own disk.
    143 LocalFile "local_file" => Error, 409 conflict, 1, Useless;
    /// A source file of actors has errors.
    144 InvalidSource "invalid_source" => Error, 400 invalid, 2, Useless;
    /// A source file of actors is too large or too deeply nested, or checking it takes too much time or memory.
    145 SourceLimit "source_limit" => Error, 400 invalid, 2, Useless;
    /// A deploy would lose stored actors, or values of their fields.
    146 DataLoss "data_loss" => Error, 409 conflict, 1, Useless;
}

impl Code {
    /// Returns the code with this number, if this release knows it.
    pub fn from_number(number: u8) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| *code as u8 == number)
    }

    /// Returns the code with this [name](Code::name), if this release knows it.
    pub fn from_name(name: &str) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.name() == name)
    }

    /// Returns the name that JSON and Python use, such as `no_quorum`.
    pub const fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the name of the exception class in `ringhold.errors`.
    pub const fn python_exception(self) -> &'static str {
        self.row().python
    }

    /// Returns the status with which `ringhold http` answers.
    pub const fn http_status(self) -> u16 {
        self.row().http_status
    }

    /// Returns the `kind` in the body of that answer.
    pub const fn http_kind(self) -> &'static str {
        self.row().http_kind
    }

    /// Returns the exit code of a command.
    pub const fn exit_code(self) -> u8 {
        self.row().exit_code
    }

    /// Returns whether the operation may be repeated.
    pub const fn retry(self) -> Retry {
        self.row().retry
    }

    /// Returns whether a retry is harmless and may succeed: see [`Retry::Safe`].
    pub const fn is_retry_safe(self) -> bool {
        matches!(self.retry(), Retry::Safe)
    }
}

impl From<Reason> for Code {
    fn from(reason: Reason) -> Code {
        Code::from_number(reason as u8).unwrap_or(Code::Unknown)
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(*self as u8)
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Code, D::Error> {
        Ok(Code::from_number(u8::deserialize(deserializer)?).unwrap_or(Code::Unknown))
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_the_code_of_the_same_name_and_no_other_code_is_a_reason() {
        for reason in Reason::ALL {
            assert_eq!(format!("{:?}", Code::from(reason)), format!("{reason:?}"));
        }
        let reasons = Code::ALL.iter().filter(|code| Reason::from_u8(**code as u8).is_some());
        assert_eq!(reasons.count(), Reason::ALL.len());
    }

    #[test]
    fn numbers_and_names_identify_their_code() {
        for &code in Code::ALL {
            assert_eq!((Code::from_number(code as u8), Code::from_name(code.name())), (Some(code), Some(code)));
        }
    }

    #[test]
    fn the_manual_shows_the_same_table() {
        let manual = include_str!("../../../../docs/reference/errors.md");
        for &code in Code::ALL {
            let Row { name, python, http_status, http_kind, exit_code, retry } = code.row();
            let retry = format!("{retry:?}").to_lowercase();
            let row =
                format!("| `{name}` | `{code:?}` | `{python}` | {http_status} `{http_kind}` | {exit_code} | {retry} |");
            assert!(manual.contains(&row), "run .ci/references.py: docs/reference/errors.md lacks {row}");
        }
    }
}
