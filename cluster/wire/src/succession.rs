//! Tells from two cluster ids whether one cluster has replaced the other in `cluster recover`.
//!
//! A recovered cluster derives its id from the id of the cluster that it replaces. Every handshake already carries the id, so clients
//! and nodes recognize a replaced cluster without a request.
//!
//! | bytes | field | in a recovered cluster |
//! |---|---|---|
//! | 0..4 | nonce | random, so that two recoveries of one cluster get different ids |
//! | 4..6 | generation, big-endian | one more than before |
//! | 6..16 | family | unchanged |
//!
//! The id of a new cluster is random in all fields, so generations wrap around and are compared as serial numbers (RFC 1982).

use crate::network::Network;

/// The id of a cluster.
pub type ClusterId = [u8; 16];

/// Returns a new id for a cluster that replaces the cluster `old`.
pub fn successor(old: &ClusterId, network: &dyn Network) -> ClusterId {
    let mut id = *old;
    network.random(&mut id[..4]);
    id[4..6].copy_from_slice(&generation(old).wrapping_add(1).to_be_bytes());
    id
}

/// Returns whether the cluster `new` has replaced the cluster `old`, in one recovery or in several.
pub fn replaces(new: &ClusterId, old: &ClusterId) -> bool {
    are_related(new, old) && generation(new).wrapping_sub(generation(old)).cast_signed() > 0
}

/// Returns whether two ids are equal or descend from the same cluster.
pub fn are_related(a: &ClusterId, b: &ClusterId) -> bool {
    a[6..] == b[6..]
}

/// Parses an id that is formatted as a UUID.
pub fn parse(text: &str) -> Option<ClusterId> {
    let digits = Some(text.replace('-', "")).filter(|digits| digits.len() == 32)?;
    u128::from_str_radix(&digits, 16).ok().map(u128::to_be_bytes)
}

fn generation(id: &ClusterId) -> u16 {
    u16::from_be_bytes([id[4], id[5]])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::RealNetwork;

    #[test]
    fn a_recovered_cluster_replaces_its_ancestors_and_no_other_cluster() {
        // The generation wraps around in the first case, and changes its sign in the second.
        for generation in ["ffff", "7fff", "0131"] {
            let first = parse(&format!("e1895fbb-{generation}-495f-bc0c-62960525ff88")).unwrap();
            let [second, sibling] = [(); 2].map(|()| successor(&first, &RealNetwork));
            let third = successor(&second, &RealNetwork);
            for (new, old) in [(second, first), (third, second), (third, first), (third, sibling)] {
                assert!(replaces(&new, &old) && !replaces(&old, &new), "{generation}");
            }
            for (a, b) in [(first, first), (second, sibling), (second, [7; 16])] {
                assert!(!replaces(&a, &b) && !replaces(&b, &a), "{generation}");
            }
        }
        assert_eq!(parse("memory"), None);
    }
}
