//! Locals and places: finding them, checking their indexes, and saving them before they are written.

use std::rc::Rc;

use cranelift_codegen::ir::InstBuilder;
use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::I64;
use ringhold_actor::actor::FaultKind;
use ringhold_actor::untyped::Service;
use ringhold_compiler::ir::{Expr, Local, Place, Projection, Ty};
use ringhold_compiler::native::line;

use super::builder::Builder;
use super::context::Argument;
use super::facts::is_by_reference;
use super::heap::Item;
use super::memory::{Address, Base, Offset};
use super::shape::Shape;
use super::values::{Home, Val};

/// The way from a value to one of its parts.
enum Step {
    Within(Offset),
    Item(Item),
}

impl Home {
    /// Returns the address of a home that is borrowed or indexed.
    pub fn address(&self) -> Address {
        let Home::Memory(at) = self else { unreachable!("`Facts` keeps this place in memory") };
        *at
    }
}

impl<'m> Builder<'_, 'm> {
    pub fn shape_of_local(&mut self, local: Local) -> Rc<Shape> {
        let function = self.scope().function;
        self.shape(&function.locals[local.0].ty)
    }

    pub fn home_of(&mut self, local: Local) -> Home {
        if let Some(home) = self.scope().homes.get(&local) {
            return home.clone();
        }
        let shape = self.shape_of_local(local);
        let in_memory = self.scope().facts.in_memory.contains(&local);
        let home = if in_memory { Home::Memory(self.slot(shape.bytes)) } else { self.new_home(&shape) };
        self.scope().homes.insert(local, home.clone());
        home
    }

    pub fn assign_local(&mut self, local: Local, value: &Val) {
        let (home, shape) = (self.home_of(local), self.shape_of_local(local));
        self.write(&home, value, &shape);
    }

    /// Gives a local its first value. A temporary is not copied, and neither is a constant that stays unchanged.
    pub fn declare(&mut self, local: Local, value: &Val) {
        let (shape, facts) = (self.shape_of_local(local), self.scope().facts);
        let is_written = facts.written.contains(&local);
        let home = match value {
            _ if shape.is_flat && (is_written || facts.in_memory.contains(&local)) => None,
            _ if shape.is_flat => {
                Some(Home::Fixed(self.stable(value.address().map_or_else(|| value.clone(), Val::At), &shape)))
            }
            Val::Temporary(at) => Some(Home::Memory(*at)),
            Val::At(at) if matches!(at.base, Base::Constant(_)) && !is_written => Some(Home::Memory(*at)),
            _ => None,
        };
        match home {
            Some(home) => self.scope().homes.extend([(local, home)]),
            None => {
                // Guards and loops may be lowered several times, and an earlier copy may have adopted other memory.
                self.scope().homes.remove(&local);
                self.assign_local(local, value);
            }
        }
    }

    pub fn place(&mut self, place: &'m Place) -> Option<Home> {
        let function = self.scope().function;
        let is_through_pointer = place.deref && !is_by_reference(function, place.root);
        let mut shape = match &function.locals[place.root.0].ty {
            Ty::Ref(to, _) if is_through_pointer => self.shape(to),
            ty => self.shape(ty),
        };
        let mut steps: Vec<(Rc<Shape>, usize, Step)> = Vec::new();
        for projection in &place.projections {
            let index = if let Projection::Field { index, .. } = projection { *index } else { 0 };
            let member = shape.member(0, index);
            let step = match projection {
                Projection::Field { .. } => Step::Within(Offset::Known(member.offset)),
                // It replaces the step to the column. A later index may still change the buffer.
                Projection::Index { index, length: 0, span, inside } => {
                    let (value, (handle, column, _)) = (self.number(index)?, steps.pop().expect("a column is a field"));
                    shape = handle;
                    let index = self.resize(value, &index.ty, I64);
                    Step::Item(Item { index, column, line: (!inside).then(|| line(*span)) })
                }
                Projection::Index { index, length, span, inside } => {
                    Step::Within(self.index(index, *length, member.shape.bytes, (!inside).then(|| line(*span)))?)
                }
            };
            steps.push((std::mem::replace(&mut shape, member.shape), index, step));
        }
        let mut home = self.home_of(place.root);
        if is_through_pointer {
            let reference = self.view(&home);
            home = Home::Memory(Address::of(self.scalar(&reference, I64)));
        }
        for (whole, index, step) in steps {
            home = match (home, step) {
                (home, Step::Item(item)) => Home::Memory(self.item(home.address(), &whole, item)),
                (Home::Fixed(value), _) => Home::Fixed(value.part(&whole, 0, index)),
                (Home::Fields(mut homes), _) => homes.swap_remove(index),
                (home, Step::Within(offset)) => Home::Memory(self.shifted(home.address(), offset)),
            };
        }
        Some(home)
    }

    /// Evaluates and checks an index. One without a `line` is known to be inside, and is checked anyway, as it is in Rust.
    fn index(&mut self, index: &'m Expr, length: u32, item_bytes: u32, line: Option<u32>) -> Option<Offset> {
        let value = self.number(index)?;
        let wide = self.resize(value, &index.ty, I64);
        if self.bound(wide) < u64::from(length) {
            if let Some(known) = self.known(value) {
                return Some(Offset::Known(known as u32 * item_bytes));
            }
        } else {
            let is_below = self.b.ins().icmp_imm_u(IntCC::UnsignedLessThan, wide, i64::from(length));
            match line {
                Some(line) => self.fault_unless(is_below, FaultKind::IndexOutOfBounds, line),
                None => self.unless(is_below, Self::trap),
            }
        }
        Some(Offset::Computed(self.b.ins().imul_imm_u(wide, i64::from(item_bytes))))
    }

    /// Finds a place that is about to be written, and saves it if the plan requires that.
    pub fn target(&mut self, place: &'m Place) -> Option<Home> {
        let home = self.place(place)?;
        if self.scope().is_twin && self.actor.plan.saves(place) {
            self.save(&home, &place.ty);
        }
        Some(home)
    }

    /// Saves the places that a loop writes too often to save them one by one.
    pub fn save_before(&mut self, looping: &Expr) {
        if self.scope().is_twin {
            for place in self.actor.plan.saves_before(looping) {
                let home = self.place(place).expect("such a place has no index");
                self.save(&home, &place.ty);
            }
        }
    }

    fn save(&mut self, home: &Home, ty: &Ty) {
        // Registers and stack slots are not part of the state.
        let Home::Memory(at @ Address { base: Base::Pointer(_), .. }) = home else { return };
        let (outbox, place, bytes) = (self.argument(Argument::Outbox), self.pointer(*at), self.shape(ty).bytes);
        let service = match bytes {
            1 => Service::Save1,
            2 => Service::Save2,
            4 => Service::Save4,
            8 => Service::Save8,
            16 => Service::Save16,
            24 => Service::Save24,
            32 => Service::Save32,
            _ => {
                let bytes = self.word(bytes as usize);
                return self.call(Service::Save, &[outbox, place, bytes]);
            }
        };
        self.call(service, &[outbox, place]);
    }
}
