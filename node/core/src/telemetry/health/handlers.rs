//! Warns if the nodes run different handler code for an actor type, or some lack it. An actor's behaviour then depends on its node.

use ringhold_cluster::state::State;

/// Returns a warning for each such type.
pub fn warnings(state: &State) -> Vec<String> {
    let describe = |(name, variants): (&str, Vec<Vec<&str>>)| {
        let nodes: Vec<String> = variants.iter().map(|nodes| format!("`{}`", nodes.join("`, `"))).collect();
        format!(
            "the nodes run different handler code for `{name}`: one build on {}. Unless an upgrade is in progress, \
             start all nodes from the same binary and source file",
            nodes.join(", and another on ")
        )
    };
    let lacking = |(name, nodes): (&str, Vec<&str>)| {
        format!(
            "the actor type `{name}` is missing on `{}`, where its messages fail. Unless an upgrade is in progress, start all \
             nodes with the same source file (`--actors`)",
            nodes.join("`, `")
        )
    };
    let differing = state.differing_handlers().into_iter().map(describe);
    differing.chain(state.missing_types().into_iter().map(lacking)).collect()
}
