//! Makes the view of a layout that a deploy replaces. All schemas here lack their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use super::{Change, Edits, Effect, InvalidEdit, NEEDS_DEFAULTS, Part};
use crate::carry::{
    DROPPED, Fit, GONE, TRIMMED, collections, leaf_fit, may_refuse_entries, none_is_default, unions, unmarked,
};
use crate::schema::{Field, Schema, Shape, Type, Variant, translated};
use crate::suggest;

/// Identifies a field or variant by the type that declares it, so that an edit applies wherever that type is used.
type Declaration = String;

/// The edits of one type, and those that have had an effect.
#[derive(Default)]
pub(super) struct Rules<'a> {
    /// The paths of the next layout's fields that must not start at zero.
    required: BTreeSet<&'a str>,
    /// Whether the replaced layout is that of an early [translation](translated).
    is_upgrade: bool,
    drops: BTreeSet<Declaration>,
    renames: BTreeMap<Declaration, String>,
    used_drops: BTreeSet<Declaration>,
    used_renames: BTreeSet<Declaration>,
}

/// Where a type, field or variant is in a layout. Arrays, collections and options add nothing to the path.
#[derive(Clone)]
struct Place {
    part: Part,
    path: String,
    /// The path after all renames.
    next_path: String,
    declaration: Declaration,
}

impl Place {
    fn root(part: Part) -> Place {
        Place { part, path: String::new(), next_path: String::new(), declaration: format!("{part:?}") }
    }

    /// Enters a type. Tuples and results with equal names are unrelated, so they belong to the field that contains them.
    fn within(&self, ty: &Type) -> Place {
        let name = ty.name();
        let is_declared = name.chars().all(|char| char.is_alphanumeric() || char == '_');
        Place { declaration: if is_declared { name } else { self.declaration.clone() }, ..self.clone() }
    }

    fn member(&self, name: &str) -> Place {
        self.renamed_member(name, name)
    }

    fn renamed_member(&self, name: &str, next_name: &str) -> Place {
        let join = |path: &str, name: &str| if path.is_empty() { name.into() } else { format!("{path}.{name}") };
        Place {
            part: self.part,
            path: join(&self.path, name),
            next_path: join(&self.next_path, next_name),
            declaration: join(&self.declaration, name),
        }
    }

    fn change(&self, ty: Option<&Type>, effect: Effect) -> Change {
        Change { part: self.part, path: self.path.clone(), ty: ty.map(Type::name), effect, drop: None }
    }
}

pub(super) fn parts(schema: &Schema) -> [(Part, &Type); 3] {
    [(Part::State, &schema.state), (Part::Message, &schema.message), (Part::Reply, &schema.reply)]
}

pub(super) fn parts_mut(schema: &mut Schema) -> [&mut Type; 3] {
    [&mut schema.state, &mut schema.message, &mut schema.reply]
}

impl<'a> Rules<'a> {
    pub(super) fn new(required: BTreeSet<&'a str>, is_upgrade: bool) -> Rules<'a> {
        Rules { required, is_upgrade, ..Rules::default() }
    }

    /// Prepares the return from the layout `running` to the layout `original`, which has this view.
    pub(super) fn undo_renames(&mut self, running: &Schema, view: &Schema, original: &Schema) {
        let mut renamed = BTreeMap::new();
        visit_all(view, original, &mut |place, name, original| {
            if name != original {
                renamed.insert((place.part as usize, place.path.clone()), original.to_owned());
            }
        });
        visit_all(running, running, &mut |place, _, _| {
            if let Some(original) = renamed.remove(&(place.part as usize, place.path.clone())) {
                self.renames.insert(place.declaration.clone(), original);
            }
        });
    }

    /// Returns the view of the layout `from` under the layout `to`, and their differences.
    pub(super) fn map(
        mut self,
        from: &Schema,
        to: &Schema,
        edits: &Edits,
    ) -> Result<(Schema, Vec<Change>), InvalidEdit> {
        // A message and a reply may have the same name.
        let mut by_path = BTreeMap::<String, BTreeSet<Declaration>>::new();
        visit_all(from, from, &mut |place, _, _| {
            by_path.entry(place.path.clone()).or_default().insert(place.declaration.clone());
        });
        let find = |path: &str| {
            let hint = || suggest::hint(path, by_path.keys().map(String::as_str));
            by_path.get(path).ok_or_else(|| format!("the running type has no such field; {}", hint()))
        };
        let of = &from.name;
        for path in &edits.drops {
            self.drops.extend(find(path).map_err(|why| InvalidEdit::drop(of, path, why))?.iter().cloned());
        }
        for (index, (path, name)) in edits.renames.iter().enumerate() {
            if edits.renames[..index].iter().any(|(other, _)| other == path) {
                return Err(InvalidEdit::rename(of, path, "it is renamed twice".into()));
            }
            let declarations = find(path).map_err(|why| InvalidEdit::rename(of, path, why))?;
            self.renames.extend(declarations.iter().map(|declaration| (declaration.clone(), name.clone())));
        }

        let mut view = Schema { name: NEEDS_DEFAULTS.into(), ..from.clone() };
        let mut changes = Vec::new();
        for (view, (part, to)) in parts_mut(&mut view).into_iter().zip(parts(to)) {
            self.map_type(view, to, &Place::root(part), &mut changes);
        }

        if let Some(path) = edits.drops.iter().find(|path| by_path[*path].is_disjoint(&self.used_drops)) {
            let why = "it is no field that the deploy removes, or gives a type that cannot hold its stored values. For a variant, name the field that holds it. Otherwise leave the option out";
            return Err(InvalidEdit::drop(of, path, why.into()));
        }
        if let Some((path, name)) = edits.renames.iter().find(|(path, _)| by_path[path].is_disjoint(&self.used_renames))
        {
            let why = format!("the new layout has no `{name}` in its place, or something else is renamed to that");
            return Err(InvalidEdit::rename(of, path, why));
        }
        Ok((view, changes))
    }

    /// Turns a type into its view. Returns false if it has nothing in common with `to`.
    fn map_type(&mut self, view: &mut Type, to: &Type, place: &Place, changes: &mut Vec<Change>) -> bool {
        let (from_name, to_name) = (view.name(), to.name());
        if place.part == Part::State && converts_only_if_empty(view, to) {
            changes.push(place.change(Some(view), Effect::Limited { from: from_name, to: to_name }));
            return true;
        }
        if let Some(fit) = fit(view, to, place.part) {
            let effect = match fit {
                Fit::Never => return false,
                Fit::Depends => Effect::Limited { from: from_name, to: to_name },
                Fit::Always => Effect::Resized { from: from_name, to: to_name },
            };
            changes.push(place.change(Some(view), effect));
        }
        let within = place.within(view);
        let kept_member = unions::member(view, to).map(|(_, variant)| variant.name.clone());
        match (view.is_option(), view, to.shape()) {
            (true, view, _) => self.map_type(held_mut(view), to.without_option(), place, changes),
            (false, view, Shape::Option(some)) => self.map_type(view, &some.ty, place, changes),
            (false, Type::Enum(union), _) if let Some(name) = kept_member => {
                let only = Variant { name, fields: unions::member_fields(to) };
                self.map_variants(&mut union.variants, &[only], &within, changes);
                true
            }
            (false, view, _) if let Some((_, variant)) = unions::member(to, view) => {
                match (unions::wrapped(variant, view), view) {
                    (None, Type::Struct(record)) => {
                        self.map_fields(&mut record.fields, &variant.fields, &within, changes)
                    }
                    (held, view) => held.is_some_and(|held| self.map_type(view, &held.ty, place, changes)),
                }
            }
            (false, Type::Struct(view), Shape::Tuple(_) | Shape::Struct(_)) => {
                self.map_fields(&mut view.fields, to.fields(), &within, changes)
            }
            (false, Type::Enum(view), Shape::Enum(to)) => {
                self.map_variants(&mut view.variants, &to.variants, &within, changes);
                true
            }
            (false, view, _) => {
                paired_items(view, to).into_iter().all(|(view, to)| self.map_type(view, to, place, changes))
            }
        }
    }

    /// Returns false if a required field is added.
    fn map_fields(&mut self, view: &mut [Field], to: &[Field], within: &Place, changes: &mut Vec<Change>) -> bool {
        let targets = self.targets(view.iter().map(|it| &it.name), to.iter().map(|it| &it.name), within);
        for (field, target) in view.iter_mut().zip(&targets) {
            field.name = self.map_field(field, target.map(|index| &to[index]), within, changes);
        }
        let mut is_complete = true;
        for (_, added) in to.iter().enumerate().filter(|(index, _)| !targets.contains(&Some(*index))) {
            let place = within.member(&added.name);
            let is_required = match within.part {
                // The view of a whole state has no name that could be marked.
                Part::State => !within.path.is_empty() && self.required.contains(place.next_path.as_str()),
                Part::Message | Part::Reply => !added.may_be_omitted(),
            };
            let change = place.change(Some(&added.ty), if is_required { Effect::Required } else { Effect::Added });
            is_complete &= !change.is_loss();
            changes.push(change);
        }
        is_complete
    }

    /// Turns a field's type into its view, and returns the field's name in the view.
    fn map_field(
        &mut self,
        field: &mut Field,
        target: Option<&Field>,
        within: &Place,
        changes: &mut Vec<Change>,
    ) -> String {
        let place = within.renamed_member(&field.name, target.map_or(&field.name, |target| &target.name));
        if let Some(target) = target.filter(|_| self.is_upgrade && within.part == Part::State && within.path.is_empty())
        {
            translated::mark_default(&mut field.ty, target);
        }
        let mut inner = Vec::new();
        let kept = target.filter(|target| self.map_type(&mut field.ty, &target.ty, &place, &mut inner));
        let change = |effect| place.change(Some(&field.ty), effect);
        let may_drop = self.drops.contains(&place.declaration);
        let loses_fields = within.part != Part::State && inner.iter().any(|it| it.is_loss() && it.ty.is_some());
        if may_drop && (kept.is_none() || loses_fields) {
            changes.push(change(Effect::Dropped));
            changes.extend(target.map(|to| within.member(&to.name).change(Some(&to.ty), Effect::Added)));
            self.used_drops.insert(place.declaration);
            return DROPPED.into();
        }
        match (kept, target) {
            (Some(kept), _) if kept.name == field.name => {}
            (Some(kept), _) => inner.insert(0, change(Effect::Renamed { to: kept.name.clone() })),
            (None, Some(_)) if inner.iter().any(|change| change.effect == Effect::Required && change.is_loss()) => {}
            (None, Some(to)) => inner = vec![change(Effect::Replaced { from: field.ty.name(), to: to.ty.name() })],
            (None, None) => inner = vec![change(Effect::Removed)],
        }
        let mut name = kept.map_or(GONE, |kept| &kept.name).to_owned();
        let is_doubtful = |change: &Change| change.is_loss() || change.is_limit();
        // A message with a value that does not fit is kept whole, as a dead letter.
        if may_drop && within.part == Part::State && inner.iter().any(is_doubtful) {
            inner.push(change(Effect::Trimmed));
            name.insert(0, TRIMMED);
            self.used_drops.insert(place.declaration.clone());
        }
        for doubtful in inner.iter_mut().filter(|change| is_doubtful(change)) {
            doubtful.drop.get_or_insert_with(|| place.path.clone());
        }
        changes.extend(inner);
        name
    }

    fn map_variants(&mut self, view: &mut [Variant], to: &[Variant], within: &Place, changes: &mut Vec<Change>) {
        let mut targets = self.targets(view.iter().map(|it| &it.name), to.iter().map(|it| &it.name), within);
        if self.is_upgrade && !(within.part == Part::Message && within.path.is_empty()) {
            for (variant, target) in view.iter().zip(&mut targets) {
                *target = target.or_else(|| translated::successor(variant, to));
            }
        }
        for (variant, target) in view.iter_mut().zip(&targets) {
            let Some(target) = target.map(|index| &to[index]) else {
                changes.push(within.member(&variant.name).change(None, Effect::Removed));
                variant.name = GONE.into();
                continue;
            };
            let place = within.renamed_member(&variant.name, &target.name);
            if target.name != variant.name {
                changes.push(place.change(None, Effect::Renamed { to: target.name.clone() }));
            }
            let is_complete = self.map_fields(&mut variant.fields, &target.fields, &place, changes);
            variant.name = if is_complete { target.name.clone() } else { GONE.into() };
        }
        for (_, added) in to.iter().enumerate().filter(|(index, _)| !targets.contains(&Some(*index))) {
            changes.push(within.member(&added.name).change(None, Effect::Added));
        }
    }

    /// Finds the counterpart of each name in `to`. A rename takes its target away from the member that had that name.
    fn targets<'n>(
        &mut self,
        from: impl Iterator<Item = &'n String> + Clone,
        to: impl Iterator<Item = &'n String> + Clone,
        within: &Place,
    ) -> Vec<Option<usize>> {
        let position = |name: &String| to.clone().position(|to| to == name);
        let mut targets = Vec::new();
        for name in from.clone() {
            let declaration = within.member(name).declaration;
            let target = self.renames.get(&declaration).and_then(position).filter(|it| !targets.contains(&Some(*it)));
            self.used_renames.extend(target.map(|_| declaration));
            targets.push(target);
        }
        for (index, name) in from.enumerate() {
            if targets[index].is_none() {
                targets[index] = position(name).filter(|target| !targets.contains(&Some(*target)));
            }
        }
        targets
    }
}

/// Compares two types without their parts, in the direction in which values of this part are converted. Returns `None` if they are
/// of the same kind and size.
fn fit(view: &Type, to: &Type, part: Part) -> Option<Fit> {
    let (from, to) = if part == Part::Reply { (to, view) } else { (view, to) };
    let always_if = |holds_all: bool| Some(if holds_all { Fit::Always } else { Fit::Depends });
    match (from.shape(), to.shape()) {
        _ if unions::member(from, to).is_some() => Some(Fit::Depends),
        _ if unions::member(to, from).is_some() => Some(Fit::Always),
        (Shape::Option(_), Shape::Option(_))
        | (Shape::Enum(_), Shape::Enum(_))
        | (Shape::Tuple(_) | Shape::Struct(_), Shape::Tuple(_) | Shape::Struct(_)) => None,
        (Shape::Option(_), _) => always_if(none_is_default(from)),
        (_, Shape::Option(_)) => Some(Fit::Always),
        (Shape::Array(_, was), Shape::Array(_, is)) => match part {
            _ if was == is => None,
            Part::Message if was < is => Some(Fit::Always),
            Part::Reply => always_if(was < is),
            // The positions of an array's items may be significant, as in a ring buffer.
            _ => Some(Fit::Never),
        },
        (kind, next_kind) if let Some((was, is)) = collections(from, to) => {
            let is_same = was.capacity == is.capacity && discriminant(&kind) == discriminant(&next_kind);
            let refuses_entries = part != Part::Reply && may_refuse_entries(&was, &is);
            always_if(was.capacity <= is.capacity && !refuses_entries).filter(|_| !is_same || refuses_entries)
        }
        _ => (from != to).then(|| leaf_fit(from, to)),
    }
}

/// Returns whether both are options, or collections of the same kind, whose items have nothing in common.
fn converts_only_if_empty(view: &Type, to: &Type) -> bool {
    let is_array = |ty: &Type| matches!(ty, Type::Array(..));
    let is_unrelated = |(was, is): (&Type, &Type)| !is_array(was) && fit(was, is, Part::State) == Some(Fit::Never);
    let is_same_kind = discriminant(&view.shape()) == discriminant(&to.shape());
    is_same_kind && !is_array(view) && items(view).into_iter().zip(items(to)).any(is_unrelated)
}

/// Returns the type that an `Option` holds.
pub(super) fn held_mut(option: &mut Type) -> &mut Type {
    items_mut(option).pop().expect("an option holds a value")
}

/// Returns the types that an array, a collection or an option contains.
fn items(ty: &Type) -> Vec<&Type> {
    match ty.shape() {
        Shape::Array(item, _) => vec![item],
        Shape::Ring(of) | Shape::Map(of) | Shape::Set(of) => of.columns.iter().map(|(_, item)| *item).collect(),
        Shape::Option(held) => vec![&held.ty],
        _ => Vec::new(),
    }
}

/// Pairs the items of a view with their counterparts. A ring of pairs corresponds to a map's keys and values.
pub(super) fn paired_items<'v, 't>(view: &'v mut Type, to: &'t Type) -> Vec<(&'v mut Type, &'t Type)> {
    let halves = |pair: &'t Type| pair.fields().iter().map(|half| &half.ty).collect();
    match (view.shape(), to.shape()) {
        (Shape::Ring(_), Shape::Map(_)) => match items_mut(view).pop() {
            Some(Type::Struct(pair)) => pair.fields.iter_mut().map(|half| &mut half.ty).zip(items(to)).collect(),
            _ => Vec::new(),
        },
        (Shape::Map(_), Shape::Ring(ring)) => {
            items_mut(view).into_iter().zip::<Vec<_>>(halves(ring.columns[0].1)).collect()
        }
        _ => items_mut(view).into_iter().zip(items(to)).collect(),
    }
}

fn items_mut(ty: &mut Type) -> Vec<&mut Type> {
    match ty {
        _ if items(ty).is_empty() => Vec::new(),
        Type::Array(item, _) => vec![item],
        // The columns of a collection are its arrays.
        Type::Struct(of) => of.fields.iter_mut().flat_map(|field| items_mut(&mut field.ty)).collect(),
        Type::Enum(of) => of.variants.iter_mut().flat_map(|it| &mut it.fields).map(|field| &mut field.ty).collect(),
        _ => Vec::new(),
    }
}

/// Returns the view of the state or the messages of an early [translation](translated) that a later one declares as a former version.
pub(in crate::schema) fn upgraded(from: &Type, to: &Type, part: Part) -> Type {
    let mut view = from.clone();
    Rules::new(BTreeSet::new(), true).map_type(&mut view, to, &Place::root(part), &mut Vec::new());
    restore_names(&mut view, from);
    view
}

/// Returns the first field that the messages `to` have gained without a default.
pub(in crate::schema) fn first_required(from: &Type, to: &Type) -> Option<Change> {
    let mut changes = Vec::new();
    Rules::default().map_type(&mut from.clone(), to, &Place::root(Part::Message), &mut changes);
    changes.into_iter().find(|change| change.effect == Effect::Required)
}

/// Gives the parts that are gone their names back, so that an error can name them.
fn restore_names(view: &mut Type, original: &Type) {
    let restore = |name: &mut String, original: &String| {
        if name == GONE {
            name.clone_from(original);
        }
    };
    let restore_fields = |view: &mut [Field], originals: &[Field]| {
        for (field, original) in view.iter_mut().zip(originals) {
            restore(&mut field.name, &original.name);
            restore_names(&mut field.ty, &original.ty);
        }
    };
    match (view, original) {
        (Type::Array(view, _), Type::Array(original, _)) => restore_names(view, original),
        (Type::Struct(view), _) => restore_fields(&mut view.fields, original.fields()),
        (Type::Enum(view), Type::Enum(original)) => {
            for (variant, original) in view.variants.iter_mut().zip(&original.variants) {
                restore(&mut variant.name, &original.name);
                restore_fields(&mut variant.fields, &original.fields);
            }
        }
        _ => {}
    }
}

/// Gets a field or variant, its name, and its name in the twin.
type Visitor<'a> = dyn FnMut(&Place, &str, &str) + 'a;

/// Visits the fields and variants of a schema. `twin` differs from it only in names.
fn visit_all(schema: &Schema, twin: &Schema, each: &mut Visitor<'_>) {
    for ((part, ty), (_, twin)) in parts(schema).into_iter().zip(parts(twin)) {
        visit(ty, twin, &Place::root(part), each);
    }
}

fn visit(ty: &Type, twin: &Type, place: &Place, each: &mut Visitor<'_>) {
    let visit_fields = |fields: &[Field], twins: &[Field], within: &Place, each: &mut Visitor<'_>| {
        for (field, twin) in fields.iter().zip(twins) {
            let place = within.member(unmarked(&field.name));
            each(&place, unmarked(&field.name), &twin.name);
            visit(&field.ty, &twin.ty, &place, each);
        }
    };
    match (ty.shape(), twin) {
        (Shape::Tuple(_) | Shape::Struct(_), _) => visit_fields(ty.fields(), twin.fields(), &place.within(ty), each),
        (Shape::Enum(of), Type::Enum(twin)) => {
            for (variant, twin) in of.variants.iter().zip(&twin.variants) {
                let place = place.within(ty).member(&variant.name);
                each(&place, &variant.name, &twin.name);
                visit_fields(&variant.fields, &twin.fields, &place, each);
            }
        }
        _ => {
            for (item, twin) in items(ty).into_iter().zip(items(twin)) {
                visit(item, twin, place, each);
            }
        }
    }
}
