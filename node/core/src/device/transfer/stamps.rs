//! Corrects timestamps from the future, which a machine with a wrong clock leaves behind.
//!
//! Workers stamp each message that they send later than all messages that they have received. So a single message from
//! next year would permanently move a whole cluster's timestamps there. A timestamp from another node or from a
//! checkpoint is therefore accepted only within the maximum clock skew ([`APART_MAX`]). Beyond that it is replaced with
//! the current time.

use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{HEADER_BYTES, Header, split_first};
use ringhold_kernels::checkpoint::{CUT_BYTES, HEAD_BYTES, Record, TIMER_BYTES};
use ringhold_wire::network::Network;

use super::former::message_at;
use crate::membership::clocks::APART_MAX;

/// Returns the time against which stored timestamps are compared. The node stamps messages with its wall clock, and its
/// devices use the steady clock. After the wall clock was set, either clock may be ahead, and the node's own timestamps
/// must not count as being in the future.
pub fn present_us(network: &dyn Network) -> u64 {
    network.wall_us().max(network.steady_us())
}

/// Returns the replacement for a timestamp that is too far ahead of `now_us`, or `None` if the timestamp is acceptable.
fn instead(stamp: u64, now_us: u64) -> Option<u64> {
    let ahead_us = Hlc(stamp).us().saturating_sub(now_us);
    (ahead_us > APART_MAX.as_micros() as u64).then_some(Hlc::at_us(now_us).0)
}

/// The offset of the timestamp in a header.
const STAMP_AT: usize = std::mem::offset_of!(Header, hlc);

/// Corrects the stamps of a batch of messages from another node.
pub fn correct(batch: &mut [u8], now_us: u64) {
    let mut at = 0;
    while let Some((header, _, rest)) = split_first(&batch[at..]) {
        let next = batch.len() - rest.len();
        if let Some(stamp) = instead(header.hlc, now_us) {
            batch[at..at + HEADER_BYTES][STAMP_AT..STAMP_AT + 8].copy_from_slice(&stamp.to_le_bytes());
        }
        at = next;
    }
}

/// Returns a message's header with its timestamp corrected if necessary.
pub fn corrected(mut header: Header, now_us: u64) -> Header {
    header.hlc = instead(header.hlc, now_us).unwrap_or(header.hlc);
    header
}

/// If a checkpoint record's timestamp is too far ahead, returns a copy of the record with the current time.
pub fn corrected_record(record: &Record<'_>, bytes: &[u8], now_us: u64) -> Option<Vec<u8>> {
    let at = match record {
        Record::Queued { .. } | Record::Out { .. } => HEAD_BYTES + STAMP_AT,
        Record::Timer { .. } => TIMER_BYTES + STAMP_AT,
        Record::Cut(_) => CUT_BYTES - 8,
        Record::Node { kind, .. } => HEAD_BYTES + message_at(*kind)? + STAMP_AT,
        Record::Actor { .. } | Record::Removed { .. } => return None,
    };
    let stamp = u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?);
    let stamp = instead(stamp, now_us)?;
    let mut bytes = bytes.to_vec();
    bytes[at..at + 8].copy_from_slice(&stamp.to_le_bytes());
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use ringhold_actor::id::ActorId;
    use ringhold_actor::message::{Kind, append};
    use ringhold_kernels::checkpoint::{self, Cut, Kind as RecordKind};

    use super::*;
    use crate::device::dispatcher::node_record;

    const NOW_US: u64 = 1_800_000_000_000_000;
    const YEAR_US: u64 = 365 * 86_400 * 1_000_000;

    fn message(hlc: Hlc) -> Header {
        Header::new(Kind::Tell, ActorId::default(), ActorId::default(), 3, hlc)
    }

    #[test]
    fn other_nodes_are_followed_as_far_as_clocks_may_differ() {
        let (mut batch, max_us) = (Vec::new(), APART_MAX.as_micros() as u64);
        let stamps = [5, NOW_US - YEAR_US, NOW_US + max_us, NOW_US + max_us + 1, NOW_US + YEAR_US];
        stamps.iter().for_each(|us| append(&mut batch, &message(Hlc::at_us(*us)), b"abc"));
        correct(&mut batch, NOW_US);
        let (mut rest, mut now) = (&batch[..], Vec::new());
        while let Some((header, payload, after)) = split_first(rest) {
            assert_eq!(payload, b"abc");
            now.push(Hlc(header.hlc).us());
            rest = after;
        }
        assert_eq!(now, [5, NOW_US - YEAR_US, NOW_US + max_us, NOW_US, NOW_US]);
        assert_eq!(corrected(message(Hlc(u64::MAX)), NOW_US).hlc, Hlc::at_us(NOW_US).0);
    }

    #[test]
    fn nothing_in_a_checkpoint_keeps_a_device_in_the_future() {
        let (early, late) = (Hlc::at_us(NOW_US - 9), Hlc::at_us(NOW_US + YEAR_US));
        let records = |hlc: Hlc| {
            let (mut records, mut body) = (Vec::new(), Vec::new());
            append(&mut body, &message(hlc), b"abc");
            checkpoint::push_message(&mut records, RecordKind::Queued, 1, &message(hlc), b"abc");
            checkpoint::push_message(&mut records, RecordKind::Out, 0, &message(hlc), b"abc");
            checkpoint::push_timer(&mut records, 7, &message(hlc), b"abc");
            checkpoint::push_node(&mut records, node_record::ADMITTED, &body);
            checkpoint::push_cut(&mut records, &Cut { epoch: 3, ring_pair: 1, ingress: 4, egress: 5, hlc: hlc.0 });
            records
        };
        let corrected = |all: &[u8]| {
            let (mut splitter, mut out) = (checkpoint::Splitter::default(), Vec::new());
            let each = |record: Record<'_>, bytes: &[u8]| {
                out.extend(corrected_record(&record, bytes, NOW_US).unwrap_or_else(|| bytes.to_vec()));
                Ok::<(), checkpoint::Error>(())
            };
            splitter.feed(all, each).unwrap();
            out
        };
        assert_eq!(corrected(&records(early)), records(early));
        assert_eq!(corrected(&records(late)), records(Hlc::at_us(NOW_US)), "and all else stays");
    }
}
