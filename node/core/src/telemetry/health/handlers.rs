//! Warns if the nodes run different releases, or different code for an actor type, or some lack a type. An actor's behaviour then
//! depends on its node.

use std::collections::BTreeMap;

use ringhold_cluster::state::State;

const SAME_CODE: &str = "Unless an upgrade is in progress, start all nodes from the same binary and source file";

/// Returns a warning for each such difference.
pub fn warnings(state: &State) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, variants) in state.differing_handlers() {
        let nodes = on_nodes(&variants);
        warnings.push(format!("the nodes run different handler code for `{name}`: one build on {nodes}. {SAME_CODE}"));
    }
    for (name, versions) in state.differing_layouts() {
        let nodes = on_nodes(&versions);
        warnings.push(format!("the nodes run different versions of `{name}`: one on {nodes}. {SAME_CODE}"));
    }
    for (name, nodes) in state.missing_types() {
        warnings.push(format!(
            "the actor type `{name}` is missing on `{}`, where its messages fail, and to which no device of the other nodes can fail \
             over. {SAME_CODE}",
            nodes.join("`, `")
        ));
    }
    warnings.extend(differing_releases(state));
    warnings
}

fn differing_releases(state: &State) -> Option<String> {
    let mut releases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in state.nodes.values() {
        releases.entry(&member.release).or_default().push(&member.name);
    }
    let each: Vec<_> =
        releases.iter().map(|(release, nodes)| format!("{release} on `{}`", nodes.join("`, `"))).collect();
    (each.len() > 1).then(|| format!("the nodes run different releases: {}. Finish the upgrade", each.join(", and ")))
}

fn on_nodes(groups: &[Vec<&str>]) -> String {
    let groups: Vec<String> = groups.iter().map(|nodes| format!("`{}`", nodes.join("`, `"))).collect();
    groups.join(", and another on ")
}
