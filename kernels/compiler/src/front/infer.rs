//! Types during inference, and their unification.
//!
//! Inference is by unification within one function body, as in Rust: a literal without a suffix has a type variable until
//! something fixes it. If nothing does, it becomes `i32` or `f64`.

use crate::ir::{BuiltinType, Float, Int, Ty};

/// A type that may still be unknown.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    Unit,
    Never,
    Bool,
    Int(Int),
    Float(Float),
    ActorId,
    Asker(Option<usize>),
    Timer,
    Array(Box<Type>, u32),
    Struct(usize),
    Enum(usize),
    /// A built-in type, with its component types.
    Builtin(BuiltinType, Vec<Type>),
    /// `&T`, or `&mut T` if the flag is true.
    Ref(Box<Type>, bool),
    Foreign(usize),
    Var(usize),
    /// An error was already reported for this type. It unifies with everything, without further errors.
    Error,
}

#[derive(Clone, Debug)]
enum Slot {
    Any,
    Integer,
    Float,
    Bound(Type),
}

/// The current knowledge about a type variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Integer,
    Float,
    Other,
    Unknown,
}

/// The type variables of one function.
#[derive(Default)]
pub struct Vars {
    slots: Vec<Slot>,
}

impl Vars {
    pub fn any(&mut self) -> Type {
        self.fresh(Slot::Any)
    }

    pub fn integer(&mut self) -> Type {
        self.fresh(Slot::Integer)
    }

    pub fn float(&mut self) -> Type {
        self.fresh(Slot::Float)
    }

    fn fresh(&mut self, slot: Slot) -> Type {
        self.slots.push(slot);
        Type::Var(self.slots.len() - 1)
    }

    /// Resolves the type's outermost layer as far as it is known.
    pub fn shallow(&self, ty: &Type) -> Type {
        let mut ty = ty;
        while let Type::Var(var) = ty {
            match &self.slots[*var] {
                Slot::Bound(known) => ty = known,
                _ => break,
            }
        }
        ty.clone()
    }

    /// Whether it is a number, and of which sort.
    pub fn kind(&self, ty: &Type) -> Kind {
        match self.shallow(ty) {
            Type::Int(_) => Kind::Integer,
            Type::Float(_) => Kind::Float,
            Type::Var(var) => match self.slots[var] {
                Slot::Integer => Kind::Integer,
                Slot::Float => Kind::Float,
                _ => Kind::Unknown,
            },
            _ => Kind::Other,
        }
    }

    /// Unifies two types. If that is impossible, it returns `false` and leaves the outermost layer unchanged.
    pub fn unify(&mut self, a: &Type, b: &Type) -> bool {
        match (self.shallow(a), self.shallow(b)) {
            (Type::Error, _) | (_, Type::Error) => true,
            (Type::Var(a), Type::Var(b)) => a == b || self.join(a, b),
            (Type::Var(var), ty) | (ty, Type::Var(var)) => self.bind(var, ty),
            (Type::Array(a, n), Type::Array(b, m)) => n == m && self.unify(&a, &b),
            (Type::Ref(a, n), Type::Ref(b, m)) => n == m && self.unify(&a, &b),
            (Type::Builtin(a, of), Type::Builtin(b, with)) => {
                a == b && of.len() == with.len() && of.iter().zip(&with).all(|(a, b)| self.unify(a, b))
            }
            (a, b) => a == b,
        }
    }

    fn join(&mut self, a: usize, b: usize) -> bool {
        match (&self.slots[a], &self.slots[b]) {
            (Slot::Integer, Slot::Float) | (Slot::Float, Slot::Integer) => return false,
            (Slot::Any, _) => self.slots[a] = Slot::Bound(Type::Var(b)),
            _ => self.slots[b] = Slot::Bound(Type::Var(a)),
        }
        true
    }

    fn bind(&mut self, var: usize, ty: Type) -> bool {
        let fits = match self.slots[var] {
            Slot::Integer => matches!(ty, Type::Int(_)),
            Slot::Float => matches!(ty, Type::Float(_)),
            _ => !self.occurs(var, &ty),
        };
        if fits {
            self.slots[var] = Slot::Bound(ty);
        }
        fits
    }

    fn occurs(&self, var: usize, ty: &Type) -> bool {
        match self.shallow(ty) {
            Type::Var(other) => var == other,
            Type::Array(item, _) | Type::Ref(item, _) => self.occurs(var, &item),
            Type::Builtin(_, of) => of.iter().any(|ty| self.occurs(var, ty)),
            _ => false,
        }
    }

    /// Whether it is still an integer of unknown width or a float of unknown width.
    pub fn is_open_number(&self, ty: &Type) -> bool {
        match self.shallow(ty) {
            Type::Var(var) => !matches!(self.slots[var], Slot::Any),
            Type::Array(item, _) => self.is_open_number(&item),
            Type::Builtin(_, of) => of.iter().any(|ty| self.is_open_number(ty)),
            _ => false,
        }
    }

    /// Returns the final type: open integers become `i32`, open floats `f64`. Fails with `Err(true)` if nothing fixed the type,
    /// and with `Err(false)` if an error was already reported. `make` returns the module's definition of a built-in type.
    pub fn settle(&self, ty: &Type, make: &dyn Fn(BuiltinType, Vec<Ty>) -> Ty) -> Result<Ty, bool> {
        Ok(match self.shallow(ty) {
            Type::Unit => Ty::Unit,
            Type::Never => Ty::Never,
            Type::Bool => Ty::Bool,
            Type::Int(int) => Ty::Int(int),
            Type::Float(float) => Ty::Float(float),
            Type::ActorId => Ty::ActorId,
            Type::Asker(of) => Ty::Asker(of),
            Type::Timer => Ty::Timer,
            Type::Array(item, length) => Ty::Array(Box::new(self.settle(&item, make)?), length),
            Type::Struct(id) => Ty::Struct(id),
            Type::Enum(id) => Ty::Enum(id),
            Type::Builtin(made, of) => {
                make(made, of.iter().map(|ty| self.settle(ty, make)).collect::<Result<_, bool>>()?)
            }
            Type::Ref(to, mutable) => Ty::Ref(Box::new(self.settle(&to, make)?), mutable),
            Type::Foreign(id) => Ty::ForeignMessage(id),
            Type::Var(var) => match self.slots[var] {
                Slot::Integer => Ty::Int(Int::I32),
                Slot::Float => Ty::Float(Float::F64),
                _ => return Err(true),
            },
            Type::Error => return Err(false),
        })
    }
}

pub fn int_named(name: &str) -> Option<Int> {
    use Int::*;
    [I8, I16, I32, I64, U8, U16, U32, U64].into_iter().find(|int| int.name() == name)
}

pub fn float_named(name: &str) -> Option<Float> {
    [Float::F32, Float::F64].into_iter().find(|float| float.name() == name)
}

/// The type that a primitive name stands for.
pub fn primitive_named(name: &str) -> Option<Type> {
    let int = || int_named(name).map(Type::Int);
    let float = || float_named(name).map(Type::Float);
    int().or_else(float).or_else(|| (name == "bool").then_some(Type::Bool))
}

pub fn unsigned(int: Int) -> Int {
    match int.bits() {
        8 => Int::U8,
        16 => Int::U16,
        32 => Int::U32,
        _ => Int::U64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Vars {
        fn settled(&self, ty: &Type) -> Result<Ty, bool> {
            self.settle(ty, &|_, _| Ty::Unit)
        }
    }

    #[test]
    fn an_open_integer_takes_the_type_it_meets_and_i32_when_it_meets_none() {
        let mut vars = Vars::default();
        let (a, b) = (vars.integer(), vars.integer());
        assert_eq!(vars.settled(&a), Ok(Ty::Int(Int::I32)));
        assert!(vars.unify(&a, &b));
        assert!(vars.unify(&b, &Type::Int(Int::U8)));
        assert_eq!(vars.settled(&a), Ok(Ty::Int(Int::U8)));
        assert!(!vars.unify(&a, &Type::Int(Int::U16)));
        assert!(!vars.unify(&a, &Type::Bool));
    }

    #[test]
    fn integers_and_floats_never_become_one() {
        let mut vars = Vars::default();
        let (integer, float) = (vars.integer(), vars.float());
        assert!(!vars.unify(&integer, &float));
        assert!(!vars.unify(&integer, &Type::Float(Float::F32)));
        assert_eq!(vars.settled(&float), Ok(Ty::Float(Float::F64)));
    }

    #[test]
    fn arrays_are_one_when_their_items_and_lengths_are() {
        let mut vars = Vars::default();
        let item = vars.integer();
        let array = Type::Array(Box::new(item.clone()), 4);
        assert!(!vars.unify(&array, &Type::Array(Box::new(Type::Int(Int::U8)), 5)));
        assert!(vars.unify(&array, &Type::Array(Box::new(Type::Int(Int::U8)), 4)));
        assert_eq!(vars.settled(&item), Ok(Ty::Int(Int::U8)));
    }

    #[test]
    fn a_type_is_never_part_of_itself() {
        let mut vars = Vars::default();
        let any = vars.any();
        assert!(!vars.unify(&any, &Type::Array(Box::new(any.clone()), 2)));
        assert_eq!(vars.settled(&any), Err(true));
    }

    #[test]
    fn limits_are_those_of_two_s_complement() {
        assert_eq!(Int::I8.limits(), (-128, 127));
        assert_eq!(Int::U64.limits(), (0, u64::MAX as i128));
        assert_eq!(Int::I64.limits(), (i64::MIN as i128, i64::MAX as i128));
    }
}
