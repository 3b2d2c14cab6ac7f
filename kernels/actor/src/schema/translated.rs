//! Relates the layouts of Python classes as release 0.3.0 and earlier translated them to those of later translations.
//!
//! An early translation stored an attribute with a default as an `Option` that was `None` until the actor's first message. Its
//! variants for results and for the members of unions had capacities in their names, as in `ListText64UpTo41`.

use super::carry::DROPPED;
use super::{Field, Type, Variant};

const HEADER: &str = "// Translated from Python";
/// Later translations have this line.
const EDITION: &str = "//@ translation ";
/// A name with a capacity began with one of these.
const SIZED: [&str; 10] =
    ["Text", "List", "Tuple", "Deque", "Set", "Frozenset", "Dict", "Defaultdict", "Counter", "Ordereddict"];
/// An inferred dict was named `Dict` and this many hexadecimal digits.
const HASH_DIGITS: usize = 8;

/// Returns whether a source text was translated from Python.
pub fn is_translation(text: &str) -> bool {
    text.starts_with(HEADER)
}

/// Returns whether a deploy replaces an early translation by a later one.
pub(super) fn is_upgrade(running: &str, next: &str) -> bool {
    is_translation(running) && !is_later(running) && is_later(next)
}

/// Returns whether a source text is a later translation.
pub fn is_later(text: &str) -> bool {
    text.lines().any(|line| line.starts_with(EDITION))
}

/// Returns whether a variant of an early translation may be the one that has the name `later`.
pub fn may_succeed(early: &str, later: &str) -> bool {
    let (bare, has_dict) = without_layout(early);
    let has_own_reply = has_dict || early.contains("Deque") && !early.contains("UpTo");
    let is_generated = SIZED.iter().any(|kind| early.starts_with(kind)) && bare != early;
    is_generated && (bare == without_layout(later).0 || has_own_reply && later.ends_with("Result"))
}

/// Removes the capacities and hashes from a name. Also returns whether it had a hash.
fn without_layout(name: &str) -> (String, bool) {
    let is_hash = |text: &&str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F'));
    let mut parts = name.split("Dict");
    let mut bare = parts.next().unwrap_or_default().to_owned();
    let mut has_hash = false;
    for part in parts {
        let hash = part.get(..HASH_DIGITS).filter(is_hash).unwrap_or_default();
        has_hash |= !hash.is_empty();
        bare.extend(["Dict", &part[hash.len()..]]);
    }
    (bare.replace("UpTo", "").replace(|c: char| c.is_ascii_digit(), ""), has_hash)
}

/// Finds the variant that has taken the place of one with a capacity in its name. One with the same types is preferred.
pub(super) fn successor(early: &Variant, among: &[Variant]) -> Option<usize> {
    // The member of an enum has no fields, and keeps its name.
    early.fields.first()?;
    let pairs = |later: &'_ Variant, is_same: fn(&Field, &Field) -> bool| {
        early.fields.len() == later.fields.len() && early.fields.iter().zip(&later.fields).all(|(a, b)| is_same(a, b))
    };
    let find = |is_same: fn(&Field, &Field) -> bool| {
        among.iter().position(|later| may_succeed(&early.name, &later.name) && pairs(later, is_same))
    };
    find(|a, b| a.name == b.name && a.ty.name() == b.ty.name())
        .or_else(|| find(|a, b| a.name == b.name && matches!(a.ty, Type::Array(..)) == matches!(b.ty, Type::Array(..))))
}

/// Marks the view of an attribute whose `None` stood for its default.
pub(super) fn mark_default(view: &mut Type, to: &Field) {
    let has_default = to.default.is_some() || to.ty.has_defaults();
    if has_default
        && view.is_option()
        && !to.ty.is_option()
        && let Type::Enum(option) = view
    {
        option.variants[0].name = DROPPED.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_compared_without_capacities_and_hashes() {
        for (early, later) in [
            ("Text256", "Text"),
            ("ListText64UpTo41", "ListText"),
            ("DictText64Int16", "DictTextInt"),
            ("ListDict0A1B2C3DUpTo9", "LinesResult"),
        ] {
            assert!(may_succeed(early, later), "{early}");
        }
        for (early, later) in
            [("SetInt64", "ListInt"), ("DictText64Int16", "LinesResult"), ("Text", "Text2"), ("Point2", "Point3")]
        {
            assert!(!may_succeed(early, later), "{early}");
        }
    }
}
