//! The borrow check, after Rust's RFC 2094, "Non-lexical lifetimes".
//!
//! A loan lasts from its creation for as long as a variable that may hold it is live, which means that its value is used later.
//! As in rustc, "may hold" ignores the order of statements, and all items of an array overlap.

use super::graph::{Access, Cause, Graph, Loan, Path, PointId, PointSet, Region, Step};
use crate::problem::Problems;

pub fn check(graph: &Graph, problems: &mut Problems) {
    let (seen, lasts) = (&mut PointSet::new(graph), &mut PointSet::new(graph));
    let live = live_points(graph, seen);
    let mut reached_by = vec![usize::MAX; graph.holders.len()];
    for (number, loan) in graph.loans.iter().enumerate() {
        let regions =
            reachable(graph, loan.region, |region| std::mem::replace(&mut reached_by[region], number) != number);
        let is_returned = graph.result.is_some_and(|result| regions.contains(&result));
        let (first, last) = graph.points[loan.point].at;
        if is_returned && !loan.path.steps.contains(&Step::Deref) {
            let name = loan.path.quoted();
            problems.between(
                first,
                last,
                format!("cannot return a reference to {name}, which ends with this function: return a value"),
            );
            continue;
        }
        lasts.clear();
        for region in regions {
            live[graph.holders[region]].iter().for_each(|point| _ = lasts.insert(*point));
        }
        graph.search(loan.point, seen, |id, point| {
            if !is_returned && !lasts.contains(id) {
                return false;
            }
            match &point.access {
                Some((Access::End, path)) if conflicts(loan, Access::End, path) => {
                    problems.between(first, last, outlives(path));
                    false
                }
                Some((access, path)) if conflicts(loan, *access, path) => {
                    problems.between(point.at.0, point.at.1, conflict(loan, first.start().line, *access, path));
                    false
                }
                // A variable that gets a new reference no longer leads to the borrowed place.
                _ => !point.overwrites(loan.path.root),
            }
        });
    }
}

/// Returns the regions into which the references of `start` flow. `is_new` marks a region as visited.
pub fn reachable(graph: &Graph, start: Region, mut is_new: impl FnMut(Region) -> bool) -> Vec<Region> {
    let (mut open, mut reached) = (vec![start], Vec::new());
    while let Some(region) = open.pop() {
        if is_new(region) {
            reached.push(region);
            open.extend(&graph.flows[region]);
        }
    }
    reached
}

/// Returns the points before which each variable is live. Variables without references are left empty.
fn live_points(graph: &Graph, seen: &mut PointSet) -> Vec<Vec<PointId>> {
    let mut before = vec![Vec::new(); graph.points.len()];
    let mut uses = vec![Vec::new(); graph.variables.len()];
    for (id, point) in graph.points.iter().enumerate() {
        point.next.iter().for_each(|next| before[*next].push(id));
        point
            .needs()
            .map(|path| &path.root)
            .into_iter()
            .chain(&point.uses)
            .for_each(|variable| uses[*variable].push(id));
    }
    let live = uses.into_iter().enumerate().map(|(variable, mut open)| {
        let mut live = Vec::new();
        seen.clear();
        while let Some(id) = open.pop().filter(|_| !graph.variables[variable].regions.is_empty()) {
            if seen.insert(id) {
                live.push(id);
                open.extend(before[id].iter().filter(|earlier| !graph.points[**earlier].overwrites(variable)));
            }
        }
        live
    });
    live.collect()
}

fn conflicts(loan: &Loan, access: Access, path: &Path) -> bool {
    let is_behind_reference = || loan.path.steps.iter().skip(path.steps.len()).any(|step| *step == Step::Deref);
    path.overlaps(&loan.path)
        && match access {
            Access::Read | Access::Borrow => loan.is_mutable,
            Access::Move | Access::BorrowMutably => true,
            // Overwriting a reference leaves its target alone.
            Access::Declare | Access::Bind | Access::Assign | Access::End => !is_behind_reference(),
        }
}

fn outlives(path: &Path) -> String {
    match &path.text {
        Some(name) => {
            format!("this reference outlives `{name}`: declare `{name}` in an outer block, or copy the value")
        }
        None => "this reference outlives its temporary value: bind the value with `let` first, or copy it".into(),
    }
}

fn conflict(loan: &Loan, line: usize, access: Access, path: &Path) -> String {
    let verb = match access {
        Access::Read => "read",
        Access::Borrow => "borrow",
        Access::Move => "move",
        _ => "modify",
    };
    let (name, kind) = (path.quoted(), if loan.is_mutable { "mutable reference" } else { "reference" });
    match loan.cause {
        Cause::Guard => format!("a guard cannot {verb} {name}, which is being matched: do that in the arm"),
        Cause::Context => "cannot use the context while another call borrows it: compute this first, with `let`".into(),
        Cause::Reference => {
            let remedy = match [path, &loan.path].map(|path| path.steps.contains(&Step::Item)) {
                [true, true] => "all items of an array count as one, so keep an index and not a reference",
                _ => "move this before or after that use, or work on a copy",
            };
            format!("cannot {verb} {name} while the {kind} from line {line} is in use: {remedy}")
        }
    }
}
