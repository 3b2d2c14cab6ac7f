//! Why a connection was closed.

use quinn::VarInt;

/// Why a connection was closed: QUIC's application error code. The reason text beside it is for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Close {
    /// Closed without a reason, which QUIC reports as 0: an attempt was abandoned, or the program ended. The peer may come back.
    Dropped = 0,
    /// The node is stopping, and has answered everything that it admitted. A client reconnects, here or elsewhere.
    Stopping = 1,
    /// A stream did not start with a valid preamble, or was of a kind not allowed there.
    Preamble = 2,
    /// The hello was refused; the greeting says why.
    Refused = 3,
    /// A frame was invalid; the reason says why.
    Frame = 4,
    /// Something did not arrive before its deadline.
    TooSlow = 5,
    /// A limit on sessions or streams was exceeded, or the client has connected again on another connection.
    TooMany = 6,
    /// A control value could not be decoded.
    Control = 7,
    /// The node failed to serve the client because of a bug in the node.
    Internal = 8,
    /// From a client: it will reconnect, here or elsewhere. From a node: the client should reconnect.
    Again = 9,
    /// The side that closed has finished. A client will not come back.
    Done = 10,
}

impl Close {
    pub const fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }

    pub fn from_code(code: VarInt) -> Option<Close> {
        use Close::*;
        let code = code.into_inner();
        [Dropped, Stopping, Preamble, Refused, Frame, TooSlow, TooMany, Control, Internal, Again, Done]
            .into_iter()
            .find(|c| *c as u64 == code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_codes_are_read_back() {
        for close in [Close::Done, Close::Stopping, Close::Frame, Close::Control, Close::Internal] {
            assert_eq!(Close::from_code(close.code()), Some(close));
        }
        assert_eq!(Close::from_code(VarInt::from_u32(1000)), None);
    }
}
