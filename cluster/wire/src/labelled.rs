//! Messages that carry their own layout, because they could not be converted to the layout of their receiver.
//!
//! A labelled message keeps its place among the others, so it is retained, moved and deduplicated like them. No handler accepts it:
//! it becomes a dead letter, which gets the original bytes and their layout.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 5 | `ff ff ff ff 4c`. No message has this tag, and the odd length cannot be taken for that of a forwarded ask |
//! | 5 | 8 | the layout hash of the actor type, little-endian |
//! | 13 | | the original payload |

const MAGIC: [u8; 5] = [0xff, 0xff, 0xff, 0xff, b'L'];

/// The bytes that a label adds to a payload.
pub const LABEL_BYTES: usize = MAGIC.len() + size_of::<u64>();

/// Labels a payload with its layout. A payload that has a label keeps it.
pub fn label(layout_hash: u64, payload: &[u8]) -> Vec<u8> {
    if split(payload).is_some() {
        return payload.to_vec();
    }
    [&MAGIC[..], &layout_hash.to_le_bytes(), payload].concat()
}

/// Returns the layout hash and the original bytes of a labelled payload.
pub fn split(payload: &[u8]) -> Option<(u64, &[u8])> {
    let (layout_hash, original) = payload.strip_prefix(&MAGIC)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*layout_hash), original))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_keeps_its_encoding_and_the_first_layout() {
        let labelled = label(0x0102, &[7, 0, 0, 0]);
        assert_eq!(labelled, [0xff, 0xff, 0xff, 0xff, 0x4c, 2, 1, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0]);
        assert_eq!(split(&label(9, &labelled)), Some((0x0102, &[7, 0, 0, 0][..])));
        assert_eq!(split(&labelled[..LABEL_BYTES - 1]), None);
        assert_eq!(split(&[0; 16]), None);
    }
}
