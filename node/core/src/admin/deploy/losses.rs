//! Explains why a revision cannot load the stored actors, and which options would let it.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::former::Part;
use ringhold_actor::schema::lineage::{Change, Effect};
use ringhold_wire::wire::program::TypePlan;
use ringhold_wire::wire::{Code, Failed};

use crate::membership::deploy::Misfits;

/// Fails if there are `unloadable` types, or actors that cannot be converted.
pub(crate) fn refuse(
    unloadable: &BTreeSet<String>,
    misfits: &BTreeMap<String, Misfits>,
    plan: &BTreeMap<String, TypePlan>,
) -> Result<(), Failed> {
    let explain = |name: &String| {
        let changes = plan.get(name).map_or(&[][..], |of| &of.changes);
        match misfits.get(name) {
            Some(Misfits { count, actor, why: Some(why) }) if !unloadable.contains(name) => {
                let example = if *count == 1 { ":" } else { ". For example," };
                let options = remedy(name, changes).map_or(String::new(), |options| format!(". {options}"));
                format!(
                    "cannot convert {} of `{name}`{example} in {actor}, {why}. Correct such values with a message or with \
                     `ringhold actor import --replace`, and deploy again{options}",
                    actors(*count)
                )
            }
            misfits => explain(name, changes, misfits),
        }
    };
    let names: BTreeSet<&String> = unloadable.iter().chain(misfits.keys()).collect();
    let reasons: Vec<String> = names.into_iter().map(explain).collect();
    if reasons.is_empty() { Ok(()) } else { Err(Failed::new(Code::DataLoss, reasons.join(". Also, "))) }
}

fn actors(count: u64) -> String {
    format!("{count} actor{}", if count == 1 { "" } else { "s" })
}

/// Explains a refusal that follows from the layouts.
fn explain(name: &str, changes: &[Change], misfits: Option<&Misfits>) -> String {
    let losses: Vec<&Change> = changes.iter().filter(|change| change.part == Part::State && change.is_loss()).collect();
    let has_actors = format!("type `{name}` has actors");
    let affected =
        misfits.map_or(String::new(), |of| format!(" That affects {}, such as {}.", actors(of.count), of.actor));
    match losses[..] {
        [] => format!(
            "{has_actors} in a layout that the revision cannot convert: delete them, or first deploy the revision that wrote them. \
             A sample type cannot keep its actors"
        ),
        [Change { path, effect: Effect::Removed, .. }] if path.is_empty() => format!(
            "{has_actors}, and the revision lacks it: keep the type, or delete its actors first. A renamed class or module keeps its \
             actors with `name = \"{name}\"`"
        ),
        [loss] if loss.path.is_empty() => {
            format!("{has_actors}, and the revision {loss}: keep the type of its keys, or add a type with another name")
        }
        _ => {
            let lost: Vec<String> = losses.iter().map(ToString::to_string).collect();
            let remedy = remedy(name, changes).unwrap_or_default();
            let needs_default = losses.iter().any(|loss| loss.effect == Effect::Required);
            let or_default =
                if needs_default { " Give a new field a constant default, or make it optional." } else { "" };
            format!("{has_actors}, and the revision {}.{affected}{or_default} {remedy}", lost.join(" and "))
        }
    }
}

/// Names the options with which every state converts, if any are missing.
fn remedy(name: &str, changes: &[Change]) -> Option<String> {
    let of_state = || changes.iter().filter(|change| change.part == Part::State);
    let is_within = |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('.'));
    let is_trimmed = |path: &str| {
        of_state().any(|it| it.effect == Effect::Trimmed && (it.path == path || is_within(path, &it.path)))
    };
    let mut drops: BTreeSet<&str> = of_state().filter_map(|change| change.drop.as_deref()).collect();
    drops.retain(|path| !is_trimmed(path));
    // A field that cannot be converted at all takes its parts with it.
    for outer in of_state().filter(|change| change.effect == Effect::Required).filter_map(|it| it.drop.as_deref()) {
        drops.retain(|inner| !is_within(inner, outer));
    }
    let drops: Vec<String> = drops.iter().map(|path| format!("--drop {name}.{path}")).collect();
    let discard = (!drops.is_empty()).then(|| format!("To discard those values, add `{}`", drops.join(" ")))?;
    let mut added: Vec<&Change> = changes.iter().filter(|change| change.effect == Effect::Added).collect();
    let mut renames = Vec::new();
    for loss in of_state().filter(|change| change.is_loss()) {
        if let Some(index) = added.iter().position(|added| may_be_renamed(loss, added)) {
            renames.push(format!("--rename {name}.{}={}", loss.path, split(&added.remove(index).path).1));
        }
    }
    Some(if renames.is_empty() {
        discard
    } else {
        format!("If that is a rename, add `{}`. {discard}", renames.join(" "))
    })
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
            explain("account", &changes, Some(&Misfits { count: 2, actor: "account 7".into(), why: None })),
            "type `account` has actors, and the revision removes `balance` (i64) and removes `status.Held` and removes \
             `status.Open.since` (u8). That affects 2 actors, such as account 7. If that is a rename, add `--rename account.balance=cents`. To discard those values, add \
             `--drop account.balance --drop account.status --drop account.status.Open.since`"
        );
        assert!(
            explain("account", &[change("", None, Effect::Removed, None)], None).contains("delete its actors first")
        );
    }
}
