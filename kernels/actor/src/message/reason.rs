//! Why a message was not handled.

use crate::actor::FaultKind;

/// Why a message was not handled, or an ask not answered by its actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, thiserror::Error)]
#[repr(u8)]
#[non_exhaustive]
pub enum Reason {
    /// The receiver's actor type is not registered.
    #[error("no such actor type is registered on the device")]
    UnknownType = 1,
    /// The payload is not a valid message of the receiver's type.
    #[error("the payload is not a valid message of the actor's type")]
    Malformed = 2,
    /// The message or its reply exceeds [`VALUE_BYTES_MAX`](super::VALUE_BYTES_MAX), or the slots of a GPU.
    #[error("the message or its reply is too large")]
    TooLarge = 3,
    /// The handler divided by zero.
    #[error("the handler divided by zero")]
    FaultDivisionByZero = 4,
    /// The handler used an index that was out of bounds.
    #[error("the handler's index was out of bounds")]
    FaultIndexOutOfBounds = 5,
    /// The handler called `clamp` with reversed bounds. In data of release 0.3.0 or earlier, it also stands for every other check.
    #[error("a check in the handler failed")]
    FaultClampBounds = 6,
    /// The handler returned without answering the ask.
    #[error("the handler returned without a reply, or the actor was deleted or replaced before it answered")]
    NoReply = 7,
    /// The device was full, and its overflow policy rejects new messages.
    #[error("the device is full and its overflow policy is to reject")]
    Rejected = 8,
    /// The device was full, and its overflow policy drops the oldest message.
    #[error("the device was full and dropped its oldest waiting message")]
    DroppedOldest = 9,
    /// The device was full, and its overflow policy drops the newest message.
    #[error("the device was full and dropped the newest message")]
    DroppedNewest = 10,
    /// The device failed while it held the message, and its actors' state was lost.
    #[error("the device failed while it held the message; the state of its actors was lost")]
    StateLost = 11,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping = 12,
    /// The actor does not exist.
    #[error("the actor does not exist: no message has been sent to it, or it has stopped")]
    NoActor = 13,
    /// No device is running.
    #[error("no device is running")]
    NoDevice = 14,
    /// The message belongs to a different actor type than its receiver.
    #[error("the message belongs to a different actor type than its receiver")]
    WrongType = 15,
    /// The device has no memory for a new actor.
    #[error("the device is out of memory")]
    OutOfMemory = 16,
    /// No reply arrived before the deadline.
    #[error("no reply came before the deadline")]
    DeadlineExceeded = 17,
    /// The connection was lost before the reply arrived.
    #[error("the connection to the node was lost before the reply came")]
    ConnectionLost = 18,
    /// The message stalled or crashed its worker twice, so it is not run again.
    #[error("the message stalled or crashed its worker twice, and was put aside")]
    Poison = 19,
    /// The node is shedding load.
    #[error("the node is overloaded and sheds load: try again later")]
    Overloaded = 20,
    /// The node that owns the actor is unreachable.
    #[error("the node that owns the actor could not be reached")]
    Unreachable = 21,
    /// An operator stopped the actor, which had sent this message to itself.
    #[error("an operator stopped the actor, which had sent this message to itself")]
    Stopped = 22,
    /// The tenant has exhausted its quota.
    #[error("the tenant has used up its quota")]
    OverQuota = 23,
    /// The message's key has the same hash as the key of another actor, or one is a name and the other a number with its bytes.
    #[error(
        "another actor's key has the same 64 bits, as a hash, a name or a number: use another key, or delete that actor"
    )]
    KeyCollision = 24,
    /// An `assert!` failed, or the handler reached `panic!` or `unreachable!`.
    #[error("the handler failed an assertion or panicked")]
    FaultAssertion = 25,
    /// The handler's arithmetic overflowed.
    #[error("the handler's arithmetic overflowed")]
    FaultOverflow = 26,
    /// The Python handler raised an exception.
    #[error("the handler raised an exception")]
    FaultException = 27,
    /// The state, a message or the handler's temporary values grew beyond their limit.
    #[error("a value of the handler grew too large")]
    FaultTooLarge = 28,
}

impl From<FaultKind> for Reason {
    fn from(kind: FaultKind) -> Reason {
        match kind {
            FaultKind::DivisionByZero => Reason::FaultDivisionByZero,
            FaultKind::IndexOutOfBounds => Reason::FaultIndexOutOfBounds,
            FaultKind::ClampBounds => Reason::FaultClampBounds,
            FaultKind::KeyCollision => Reason::KeyCollision,
            FaultKind::Assertion => Reason::FaultAssertion,
            FaultKind::Overflow => Reason::FaultOverflow,
            FaultKind::Exception => Reason::FaultException,
        }
    }
}

impl Reason {
    /// All reasons, in the order of their numbers.
    pub const ALL: [Reason; 28] = [
        Reason::UnknownType,
        Reason::Malformed,
        Reason::TooLarge,
        Reason::FaultDivisionByZero,
        Reason::FaultIndexOutOfBounds,
        Reason::FaultClampBounds,
        Reason::NoReply,
        Reason::Rejected,
        Reason::DroppedOldest,
        Reason::DroppedNewest,
        Reason::StateLost,
        Reason::Stopping,
        Reason::NoActor,
        Reason::NoDevice,
        Reason::WrongType,
        Reason::OutOfMemory,
        Reason::DeadlineExceeded,
        Reason::ConnectionLost,
        Reason::Poison,
        Reason::Overloaded,
        Reason::Unreachable,
        Reason::Stopped,
        Reason::OverQuota,
        Reason::KeyCollision,
        Reason::FaultAssertion,
        Reason::FaultOverflow,
        Reason::FaultException,
        Reason::FaultTooLarge,
    ];

    /// Returns whether this reason is a handler's fault.
    pub fn is_fault(self) -> bool {
        matches!(self, Reason::FaultDivisionByZero | Reason::FaultIndexOutOfBounds) || self.is_failed_check()
    }

    /// Returns whether this reason is a fault whose cause says more than the reason.
    #[doc(hidden)]
    pub fn is_failed_check(self) -> bool {
        matches!(
            self,
            Reason::FaultClampBounds
                | Reason::FaultAssertion
                | Reason::FaultOverflow
                | Reason::FaultException
                | Reason::FaultTooLarge
        )
    }

    /// Returns whether a worker gives this reason for a message that it has no room for. Clients call these safe to retry.
    #[doc(hidden)]
    pub fn is_lack_of_room(self) -> bool {
        matches!(self, Reason::Overloaded | Reason::OverQuota | Reason::OutOfMemory)
    }

    /// Returns the reason with this number.
    pub fn from_u8(value: u8) -> Option<Reason> {
        Reason::ALL.get((value as usize).wrapping_sub(1)).copied()
    }
}
