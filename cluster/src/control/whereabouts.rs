//! Pure logic that chooses which of a member's addresses to use next.
//!
//! A member is identified by its log, and its address is only where it was last seen. The membership stores one address
//! per member, but changing it requires a quorum, and nodes that have all moved must reach each other first. So a node
//! also tracks the address that a member reports, the addresses that others report for it, and the addresses at which
//! it was found. The node uses one address until the member stops responding there, and then tries the next.

use std::collections::BTreeMap;

/// The maximum number of addresses that are kept per member.
const ADDRESSES_MAX: usize = 4;

/// The addresses of the members that are, or may be, at another address than the one in the membership.
#[derive(Debug, Default)]
pub(super) struct Whereabouts(BTreeMap<u64, Known>);

#[derive(Debug)]
struct Known {
    /// The address in the membership.
    agreed: String,
    /// The address that the member last advertised. It may be wrong, or unreachable for other nodes.
    reported: Option<String>,
    /// The candidate addresses. The first one is in use.
    addresses: Vec<String>,
}

impl Known {
    fn prefer(&mut self, address: &str) {
        self.addresses.retain(|known| known != address);
        self.addresses.insert(0, address.into());
        if self.addresses.len() > ADDRESSES_MAX
            && let Some(at) = self.addresses.iter().rposition(|known| *known != self.agreed)
        {
            self.addresses.remove(at);
        }
    }
}

impl Whereabouts {
    /// Returns the address to use for a member. `known` is the address that the caller read from the agreed state. If
    /// that address is not tracked here, it is newer and is returned.
    pub fn address_of<'a>(&'a self, number: u64, known: &'a str) -> &'a str {
        let member = self.0.get(&number).filter(|member| member.addresses.iter().any(|address| address == known));
        member.map_or(known, |member| &member.addresses[0])
    }

    /// Returns whether a member may be at another address than the one in use.
    pub fn is_uncertain(&self, number: u64) -> bool {
        self.0.contains_key(&number)
    }

    /// Records the address that a member advertises. `agreed` is its address in the membership.
    pub fn reported(&mut self, number: u64, agreed: &str, address: &str) {
        if agreed == address && !self.0.contains_key(&number) {
            return;
        }
        let member = self.member(number, agreed);
        // Only a change counts: the member repeats its address in every request, even if it is unreachable there.
        if member.reported.as_deref() != Some(address) {
            member.reported = Some(address.into());
            member.prefer(address);
        }
    }

    /// Records a candidate address for a member that does not respond at the address in use.
    pub fn may_be_at(&mut self, number: u64, agreed: &str, address: &str) {
        let member = self.member(number, agreed);
        if !member.addresses.iter().any(|known| known == address) {
            member.prefer(address);
        }
    }

    /// Records whether a member responded at an address.
    pub fn asked(&mut self, number: u64, agreed: &str, address: &str, answered: bool) {
        if !self.0.contains_key(&number) {
            return;
        }
        let member = self.member(number, agreed);
        if member.addresses[0] != address {
            return;
        }
        if !answered {
            return member.addresses.rotate_left(1);
        }
        let Known { agreed, reported, addresses } = member;
        addresses.retain(|known| known == address || known == agreed || reported.as_ref() == Some(known));
        if addresses.len() == 1 && addresses[0] == *agreed {
            self.0.remove(&number);
        }
    }

    fn member(&mut self, number: u64, agreed: &str) -> &mut Known {
        let member = self.0.entry(number).or_insert_with(|| Known {
            agreed: agreed.into(),
            reported: None,
            addresses: vec![agreed.into()],
        });
        if member.agreed != agreed {
            // The membership has a new address, which it accepts only after the member has responded there.
            member.agreed = agreed.into();
            member.prefer(agreed);
        }
        member
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_used_where_it_says_that_it_is() {
        let mut members = Whereabouts::default();
        members.reported(2, "old", "new");
        assert_eq!((members.address_of(2, "old"), members.address_of(3, "old")), ("new", "old"));
        assert_eq!(members.address_of(2, "newer"), "newer", "this was agreed on since");
        members.reported(2, "old", "old");
        assert_eq!(members.address_of(2, "old"), "old", "it has come back");
    }

    #[test]
    fn a_member_with_a_wrong_address_is_used_where_it_answers() {
        let mut members = Whereabouts::default();
        members.reported(2, "old", "wrong");
        members.asked(2, "old", "wrong", false);
        members.asked(2, "old", "old", false);
        members.may_be_at(2, "old", "found");
        members.asked(2, "old", "found", true);
        for _ in 0..3 {
            members.reported(2, "old", "wrong");
            assert_eq!(members.address_of(2, "old"), "found");
        }
        // The advertised address is tried again once the member stops responding at the found one.
        members.asked(2, "old", "found", false);
        assert_ne!(members.address_of(2, "old"), "found");
    }

    #[test]
    fn nothing_is_kept_of_a_member_at_its_agreed_address() {
        let mut members = Whereabouts::default();
        members.reported(2, "old", "new");
        members.asked(2, "old", "new", true);
        members.asked(2, "new", "new", true);
        assert!(members.0.is_empty(), "{members:?}");
        (0..10).for_each(|n| members.may_be_at(2, "new", &n.to_string()));
        assert_eq!(members.0[&2].addresses, ["9", "8", "7", "new"]);
    }
}
