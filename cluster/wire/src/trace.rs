//! The context of a trace, which travels with the messages that are traced: see <https://www.w3.org/TR/trace-context/>.

use std::fmt;
use std::str::FromStr;

/// The span in which a message was sent. Contexts are propagated only for sampled traces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TraceContext {
    pub trace: u128,
    pub span: u64,
}

pub const TRACE_BYTES: usize = 24;

impl TraceContext {
    pub fn to_bytes(self) -> [u8; TRACE_BYTES] {
        let mut bytes = [0; TRACE_BYTES];
        bytes[..16].copy_from_slice(&self.trace.to_le_bytes());
        bytes[16..].copy_from_slice(&self.span.to_le_bytes());
        bytes
    }

    /// Decodes the output of [`TraceContext::to_bytes`]. Returns `None` if the bytes are not a valid context.
    pub fn from_bytes(bytes: &[u8]) -> Option<TraceContext> {
        let (trace, span) = bytes.split_first_chunk()?;
        let context =
            TraceContext { trace: u128::from_le_bytes(*trace), span: u64::from_le_bytes(span.try_into().ok()?) };
        (context.trace != 0 && context.span != 0).then_some(context)
    }
}

/// The value of a header `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traceparent {
    pub context: TraceContext,
    /// Whether the trace is recorded.
    pub sampled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a W3C traceparent: it must look like 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01, with a trace and a \
     parent that are not zero"
)]
pub struct BadTraceparent(String);

impl FromStr for Traceparent {
    type Err = BadTraceparent;

    fn from_str(text: &str) -> Result<Traceparent, BadTraceparent> {
        let parsed = || {
            let mut parts = text.trim().split('-');
            let mut hex = |digits: usize| {
                let part = parts.next()?;
                let is_hex = part.len() == digits && part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
                is_hex.then(|| u128::from_str_radix(part, 16).ok())?
            };
            let (version, trace, span, flags) = (hex(2)?, hex(32)?, hex(16)? as u64, hex(2)?);
            // Later versions may have more parts behind these.
            let is_whole = version != 0xff && (version != 0 || parts.next().is_none());
            let context = TraceContext { trace, span };
            (is_whole && trace != 0 && span != 0).then_some(Traceparent { context, sampled: flags & 1 != 0 })
        };
        parsed().ok_or_else(|| BadTraceparent(text.into()))
    }
}

impl fmt::Display for Traceparent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TraceContext { trace, span } = self.context;
        write!(f, "00-{trace:032x}-{span:016x}-{:02x}", u8::from(self.sampled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traceparent_is_read_as_others_write_it() {
        let text = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let parsed: Traceparent = text.parse().unwrap();
        assert!(parsed.sampled && parsed.to_string() == text);
        assert_eq!(TraceContext::from_bytes(&parsed.context.to_bytes()), Some(parsed.context));
        assert!(!text.replace("-01", "-00").parse::<Traceparent>().unwrap().sampled);
        assert!("cc-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-later".parse::<Traceparent>().is_ok());
        for wrong in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert!(wrong.parse::<Traceparent>().is_err(), "{wrong}");
        }
    }
}
