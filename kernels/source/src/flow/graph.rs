//! A function as a graph of accesses to places. It contains only reachable code.

use proc_macro2::Span;
use ringhold_compiler::ir::Ty;

/// An index into [`Graph::variables`]. The function's locals come first, and keep their numbers.
pub type VariableId = usize;
/// An index into [`Graph::points`].
pub type PointId = usize;
/// The lifetime of one reference in a variable's type. A variable's regions are consecutive, an outer reference before inner ones.
pub type Region = usize;

#[derive(Default)]
pub struct Graph {
    pub variables: Vec<Variable>,
    pub points: Vec<Point>,
    pub loans: Vec<Loan>,
    /// For each region, its variable.
    pub holders: Vec<VariableId>,
    /// For each region, the regions into which its references are copied or reborrowed.
    pub flows: Vec<Vec<Region>>,
    /// The region of the reference that the function returns.
    pub result: Option<Region>,
}

pub struct Variable {
    /// `None` for a generated variable.
    pub name: Option<String>,
    /// A parameter that is passed by reference has the type of that reference.
    pub ty: Ty,
    pub is_mutable: bool,
    /// Whether it is declared without a value.
    pub is_deferred: bool,
    pub regions: std::ops::Range<Region>,
}

/// A variable, or a part of one.
#[derive(Clone)]
pub struct Path {
    pub root: VariableId,
    pub steps: Vec<Step>,
    /// How the user would write it, or `None` for a part of a generated variable.
    pub text: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Step {
    /// A field of a struct. The fields of an enum's variants are numbered consecutively.
    Field(usize),
    /// Any item of an array.
    Item,
    Deref,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Access {
    /// The variable begins to exist, without a value.
    Declare,
    /// The variable begins to exist, with a value.
    Bind,
    Assign,
    Read,
    Move,
    Borrow,
    BorrowMutably,
    /// The variable goes out of scope.
    End,
}

pub struct Point {
    pub access: Option<(Access, Path)>,
    /// Other variables whose references are in use here.
    pub uses: Vec<VariableId>,
    pub next: Vec<PointId>,
    /// The first and the last token.
    pub at: (Span, Span),
}

/// A reference to a place.
pub struct Loan {
    pub path: Path,
    pub is_mutable: bool,
    pub cause: Cause,
    /// The region of the temporary that first holds it, and the point that binds that temporary.
    pub region: Region,
    pub point: PointId,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Cause {
    Reference,
    /// A guard must not change the matched value.
    Guard,
    /// A call borrows the context.
    Context,
}

impl Path {
    pub fn is_whole(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns whether one of the two places may contain the other.
    pub fn overlaps(&self, other: &Path) -> bool {
        self.root == other.root && self.steps.iter().zip(&other.steps).all(|(a, b)| a == b)
    }

    /// Returns the path as it stands in a message.
    pub fn quoted(&self) -> String {
        self.text.as_ref().map_or("this value".into(), |text| format!("`{text}`"))
    }
}

impl Point {
    /// Returns whether the point discards the value of this whole variable.
    pub fn overwrites(&self, variable: VariableId) -> bool {
        use Access::*;
        matches!(&self.access, Some((Declare | Bind | Assign | End, path)) if path.root == variable && path.is_whole())
    }

    /// Returns the place whose present value the point needs.
    pub fn needs(&self) -> Option<&Path> {
        self.access.as_ref().map(|(_, path)| path).filter(|path| !self.overwrites(path.root))
    }
}

/// A set of points that is cleared in constant time, because a check makes many small searches.
pub struct PointSet {
    stamps: Vec<u32>,
    stamp: u32,
}

impl PointSet {
    pub fn new(graph: &Graph) -> PointSet {
        PointSet { stamps: vec![0; graph.points.len()], stamp: 1 }
    }

    pub fn clear(&mut self) {
        self.stamp += 1;
    }

    /// Returns whether the point is new.
    pub fn insert(&mut self, point: PointId) -> bool {
        std::mem::replace(&mut self.stamps[point], self.stamp) != self.stamp
    }

    pub fn contains(&self, point: PointId) -> bool {
        self.stamps[point] == self.stamp
    }
}

impl Graph {
    /// Visits the points that can follow `start`. A path ends at a point for which `visit` returns false.
    pub fn search(&self, start: PointId, seen: &mut PointSet, mut visit: impl FnMut(PointId, &Point) -> bool) {
        seen.clear();
        let mut open = self.points[start].next.clone();
        while let Some(id) = open.pop() {
            if seen.insert(id) && visit(id, &self.points[id]) {
                open.extend(&self.points[id].next);
            }
        }
    }
}
