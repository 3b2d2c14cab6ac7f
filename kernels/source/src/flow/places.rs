//! Lowers the accesses to places, and records how references flow between variables.

use proc_macro2::Span;
use ringhold_compiler::ir::{self, BuiltinType, Projection, Ty};

use super::graph::{Access, Cause, Loan, Path, Region, Step, VariableId};
use super::lower::{Lowering, Value};
use super::types;

/// A place whose indexes have been evaluated.
#[derive(Clone)]
pub struct Place {
    pub path: Path,
    pub ty: Ty,
    /// The first region of `ty`.
    region: Region,
    /// The references that the path goes through, in order, and whether each is mutable.
    through: Vec<(Region, bool)>,
    pub at: (Span, Span),
}

impl Place {
    /// Returns the target, if the place holds a reference.
    pub fn deref(mut self) -> Place {
        if let Ty::Ref(to, is_mutable) = self.ty {
            self.path.steps.push(Step::Deref);
            self.through.push((self.region, is_mutable));
            (self.ty, self.region) = (*to, self.region + 1);
        }
        self
    }

    fn is_behind_shared_reference(&self) -> bool {
        self.through.iter().any(|(_, is_mutable)| !is_mutable)
    }
}

impl Lowering<'_> {
    pub fn whole(&self, root: VariableId, span: Span) -> Place {
        let variable = &self.graph.variables[root];
        let path = Path { root, steps: Vec::new(), text: variable.name.clone() };
        Place { path, ty: variable.ty.clone(), region: variable.regions.start, through: Vec::new(), at: (span, span) }
    }

    /// Returns a field of a struct, or of an enum by its position among the fields of all variants.
    pub fn field(&self, of: &Place, position: usize, ty: &Ty) -> Place {
        let mut field = Place { ty: ty.clone(), ..of.clone() };
        field.path.steps.push(Step::Field(position));
        field.region += types::regions_before(self.module, &of.ty, position);
        if let (Some(text), Ty::Struct(id)) = (&mut field.path.text, &of.ty) {
            match &self.module.structs[*id] {
                ir::Struct { made: None, fields, .. } => text.push_str(&format!(".{}", fields[position].ident)),
                ir::Struct { made: Some(BuiltinType::Tuple), .. } => text.push_str(&format!(".{position}")),
                _ => {}
            }
        }
        field
    }

    /// Evaluates the indexes of a place.
    pub fn place(&mut self, of: &ir::Place) -> Place {
        let mut place = Place { at: (of.span, of.end), ..self.whole(of.root.0, of.span) };
        if of.deref {
            place = place.deref();
        }
        for projection in &of.projections {
            match projection {
                Projection::Field { id, index } => {
                    place = self.field(&place, *index, &self.module.structs[*id].fields[*index].ty)
                }
                Projection::Index { index, .. } => {
                    self.expr(index);
                    place.path.steps.push(Step::Item);
                    place.path.text = place.path.text.map(|text| text + "[..]");
                    if let Ty::Array(item, _) = place.ty {
                        place.ty = *item;
                    }
                }
            }
        }
        place
    }

    pub fn access(&mut self, access: Access, place: &Place, uses: &[VariableId]) {
        self.point(Some((access, place.path.clone())), uses, place.at);
    }

    /// Reads a place as an operand. A mutable reference is reborrowed, because a `let` with a type receives it.
    pub fn read(&mut self, place: Place) -> Value {
        match place.ty {
            Ty::Ref(_, true) => Some(self.borrow(&place.deref(), true, Cause::Reference)),
            _ => self.copy_or_move(&place, types::moves(self.module, &place.ty)),
        }
    }

    pub fn copy_or_move(&mut self, place: &Place, moves: bool) -> Value {
        if moves && place.path.steps.iter().any(|step| matches!(step, Step::Deref | Step::Item)) {
            let name = place.path.quoted();
            self.refuse(
                place,
                format!("cannot move {name}, which holds a `&mut`, out of an array or a reference: keep an index"),
            );
        }
        self.access(if moves { Access::Move } else { Access::Read }, place, &[]);
        let copy = self.temporary_for(&place.ty)?;
        self.relate(&place.ty, (place.region, self.first_region(copy)), false);
        self.bind_with(copy, &[place.path.root], place.at);
        Some(copy)
    }

    /// Returns a temporary with a reference to the place.
    pub fn borrow(&mut self, place: &Place, is_mutable: bool, cause: Cause) -> VariableId {
        if is_mutable {
            self.require_mutable(place);
        }
        self.access(if is_mutable { Access::BorrowMutably } else { Access::Borrow }, place, &[]);
        let reference = self.temporary(Ty::Ref(Box::new(place.ty.clone()), is_mutable));
        let region = self.first_region(reference);
        self.relate(&place.ty, (place.region, region + 1), is_mutable);
        // The references on the way stay borrowed, up to a shared one, which could have been copied.
        for (outer, is_mutable) in place.through.iter().rev() {
            self.graph.flows[*outer].push(region);
            if !is_mutable {
                break;
            }
        }
        let point = self.bind_with(reference, &[place.path.root], place.at);
        if let Some(point) = point.filter(|_| !place.is_behind_shared_reference()) {
            self.graph.loans.push(Loan { path: place.path.clone(), is_mutable, cause, region, point });
        }
        reference
    }

    pub fn assign(&mut self, place: &Place, value: Value) {
        // Whether a variable without `mut` is assigned only once depends on the paths that lead here.
        if !(place.path.is_whole() && self.graph.variables[place.path.root].is_deferred) {
            self.require_mutable(place);
        }
        self.flow(value, place.region);
        self.access(Access::Assign, place, value.as_slice());
    }

    fn require_mutable(&mut self, place: &Place) {
        let (variable, name) = (&self.graph.variables[place.path.root], place.path.quoted());
        if place.is_behind_shared_reference() {
            self.refuse(
                place,
                format!("cannot modify {name} through a shared reference: write `&mut` where it is created"),
            );
        } else if place.through.is_empty() && !variable.is_mutable {
            self.refuse(place, format!("cannot modify {name}: declare it with `let mut`"));
        }
    }

    pub fn refuse(&mut self, place: &Place, message: String) {
        self.problems.between(place.at.0, place.at.1, message);
    }

    pub fn first_region(&self, variable: VariableId) -> Region {
        self.graph.variables[variable].regions.start
    }

    /// Records that a value is stored where the regions begin at `to`.
    pub fn flow(&mut self, value: Value, to: Region) {
        if let Some(from) = value {
            self.relate(&self.graph.variables[from].ty.clone(), (self.first_region(from), to), false);
        }
    }

    /// Records that the references in a value of this type flow from one place to another. Behind a `&mut` they flow back too.
    fn relate(&mut self, ty: &Ty, (mut from, mut to): (Region, Region), mut both_ways: bool) {
        if let Ty::Ref(_, is_mutable) = ty {
            self.graph.flows[from].push(to);
            if both_ways {
                self.graph.flows[to].push(from);
            }
            (from, to, both_ways) = (from + 1, to + 1, both_ways || *is_mutable);
        }
        for part in types::parts(self.module, ty) {
            self.relate(part, (from, to), both_ways);
            let count = types::regions(self.module, part);
            (from, to) = (from + count, to + count);
        }
    }
}
