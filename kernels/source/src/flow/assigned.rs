//! Checks that a variable has a value wherever it is used, and that one without `mut` is assigned only once.
//!
//! As in Rust, every branch counts as possible, whatever its condition.

use super::graph::{Access, Graph, Path, PointId, PointSet};
use crate::problem::Problems;

pub fn check(graph: &Graph, problems: &mut Problems) {
    let seen = &mut PointSet::new(graph);
    for (id, point) in graph.points.iter().enumerate() {
        let Some((access, path)) = &point.access else { continue };
        let (variable, name) = (&graph.variables[path.root], path.quoted());
        match access {
            Access::Declare => {
                let message =
                    format!("{name} may have no value here: assign it on every path, or give it a value in its `let`");
                refuse_uses(graph, (id, path), seen, &message, problems);
            }
            Access::Move => {
                let line = point.at.0.start().line;
                let message = format!(
                    "{name} holds a `&mut`, and may have been moved on line {line}: use it once, or create the reference again"
                );
                refuse_uses(graph, (id, path), seen, &message, problems);
            }
            Access::Assign if path.is_whole() && !variable.is_mutable => graph.search(id, seen, |_, later| {
                let ends = later.overwrites(path.root);
                if ends && matches!(later.access, Some((Access::Assign, _))) {
                    problems.between(
                        later.at.0,
                        later.at.1,
                        format!("{name} may be assigned twice: declare it with `let mut`"),
                    );
                }
                !ends
            }),
            _ => {}
        }
    }
}

/// Reports the first uses of a place that has no value after the point `start`.
fn refuse_uses(
    graph: &Graph,
    (start, empty): (PointId, &Path),
    seen: &mut PointSet,
    message: &str,
    problems: &mut Problems,
) {
    graph.search(start, seen, |_, point| {
        let is_used = point.needs().is_some_and(|path| path.overlaps(empty));
        if is_used {
            problems.between(point.at.0, point.at.1, message);
        }
        !is_used && !point.overwrites(empty.root)
    });
}
