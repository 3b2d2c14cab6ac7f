//! Explains why a revision cannot load the stored actors, and which options would let it.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::former::Part;
use ringhold_actor::schema::lineage::{Change, Effect};
use ringhold_wire::wire::program::TypePlan;
use ringhold_wire::wire::{Code, Failed};

use crate::membership::deploy::Misfits;

/// Fails if there are `unloadable` types.
pub(super) fn refuse(unloadable: &BTreeSet<String>, plan: &BTreeMap<String, TypePlan>) -> Result<(), Failed> {
    let changes = |name| plan.get(name).map_or(&[][..], |of| &of.changes);
    let reasons: Vec<String> = unloadable.iter().map(|name| explain(name, changes(name))).collect();
    if reasons.is_empty() { Ok(()) } else { Err(Failed::new(Code::DataLoss, reasons.join(". Also, "))) }
}

/// Fails if the values of some actors do not fit their new types.
pub(super) fn refuse_misfits(misfits: &BTreeMap<String, Misfits>) -> Result<(), Failed> {
    let explain = |(name, Misfits { count, example }): (&String, &Misfits)| match count {
        1 => format!("cannot convert 1 actor of `{name}`: {example}"),
        _ => format!("cannot convert {count} actors of `{name}`. For example, {example}"),
    };
    let reasons: Vec<String> = misfits.iter().map(explain).collect();
    if reasons.is_empty() {
        return Ok(());
    }
    let remedy = "Correct such values with a message or with `ringhold actor import --replace`, and deploy again";
    Err(Failed::new(Code::DataLoss, format!("{}. {remedy}", reasons.join(". Also, "))))
}

fn explain(name: &str, changes: &[Change]) -> String {
    let losses: Vec<&Change> = changes.iter().filter(|change| change.part == Part::State && change.is_loss()).collect();
    let has_actors = format!("type `{name}` has actors");
    match losses[..] {
        [] => format!(
            "{has_actors} in a layout that the revision cannot convert: delete them, or first deploy the revision that wrote them. \
             A sample type cannot keep its actors"
        ),
        [Change { path, effect: Effect::Removed, .. }] if path.is_empty() => {
            format!("{has_actors}, and the revision lacks it: keep the type, or delete its actors first")
        }
        [loss] if loss.path.is_empty() => {
            format!("{has_actors}, and the revision {loss}: keep the type of its keys, or add a type with another name")
        }
        _ => {
            let lost: Vec<String> = losses.iter().map(ToString::to_string).collect();
            format!("{has_actors}, and the revision {}. {}", lost.join(" and "), remedy(name, &losses, changes))
        }
    }
}

fn remedy(name: &str, losses: &[&Change], changes: &[Change]) -> String {
    let mut drops: BTreeSet<&str> = losses.iter().filter_map(|loss| loss.drop.as_deref()).collect();
    for outer in drops.clone() {
        drops.retain(|inner| !inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('.')));
    }
    let drops: Vec<String> = drops.iter().map(|path| format!("--drop {name}.{path}")).collect();
    let discard = format!("To discard those values, add `{}`", drops.join(" "));
    let mut added: Vec<&Change> = changes.iter().filter(|change| change.effect == Effect::Added).collect();
    let mut renames = Vec::new();
    for loss in losses {
        if let Some(index) = added.iter().position(|added| may_be_renamed(loss, added)) {
            renames.push(format!("--rename {name}.{}={}", loss.path, split(&added.remove(index).path).1));
        }
    }
    if renames.is_empty() { discard } else { format!("If that is a rename, add `{}`. {discard}", renames.join(" ")) }
}

/// Returns whether something with the same type is added in the place of something removed.
fn may_be_renamed(loss: &Change, added: &Change) -> bool {
    let is_sibling = added.part == loss.part && split(&added.path).0 == split(&loss.path).0;
    loss.effect == Effect::Removed && is_sibling && added.ty == loss.ty
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(path: &str, ty: Option<&str>, effect: Effect, drop: Option<&str>) -> Change {
        Change { part: Part::State, path: path.into(), ty: ty.map(Into::into), effect, drop: drop.map(Into::into) }
    }

    #[test]
    fn a_refusal_names_the_options_that_would_be_accepted() {
        let changes = [
            change("balance", Some("i64"), Effect::Removed, Some("balance")),
            change("status.Held", None, Effect::Removed, Some("status")),
            change("status.Open.since", Some("u8"), Effect::Removed, Some("status.Open.since")),
            change("open", Some("bool"), Effect::Added, None),
            change("cents", Some("i64"), Effect::Added, None),
        ];
        assert_eq!(
            explain("account", &changes),
            "type `account` has actors, and the revision removes `balance` (i64) and removes `status.Held` and removes \
             `status.Open.since` (u8). If that is a rename, add `--rename account.balance=cents`. To discard those values, add \
             `--drop account.balance --drop account.status`"
        );
        assert!(explain("account", &[change("", None, Effect::Removed, None)]).contains("delete its actors first"));
    }
}
