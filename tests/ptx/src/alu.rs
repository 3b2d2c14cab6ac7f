//! The arithmetic and logic of instructions.

use std::cmp::Ordering;

/// How the bits of an operand are interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Unsigned,
    Signed,
    Bits,
    Float,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Type {
    pub kind: Kind,
    /// The width in bits, which is 1 for a predicate.
    pub bits: u32,
}

impl Type {
    pub fn bytes(self) -> usize {
        self.bits.div_ceil(8) as usize
    }

    /// Truncates the value to the bits of this type.
    pub fn cut(self, value: u64) -> u64 {
        if self.bits >= 64 { value } else { value & ((1 << self.bits) - 1) }
    }

    /// Returns the value as a signed number.
    pub fn signed(self, value: u64) -> i64 {
        let unused = 64 - self.bits.min(64);
        ((value << unused) as i64) >> unused
    }

    /// Extends the value to 64 bits, as a register holds it.
    pub fn widen(self, value: u64) -> u64 {
        if self.kind == Kind::Signed { self.signed(value) as u64 } else { self.cut(value) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unary {
    Not,
    Negate,
    Absolute,
    Ones,
    LeadingZeros,
    Reverse,
    /// The position of the highest set bit. `HighestShift` is its distance from the top.
    Highest,
    HighestShift,
    Root,
    /// The reciprocal of a 32-bit float. A GPU is off by at most one bit, which the surrounding code corrects.
    Reciprocal,
}

impl Unary {
    pub fn read(name: &str, parts: &[&str]) -> Option<Unary> {
        Some(match name {
            "not" => Unary::Not,
            "neg" => Unary::Negate,
            "abs" => Unary::Absolute,
            "popc" => Unary::Ones,
            "clz" => Unary::LeadingZeros,
            "brev" => Unary::Reverse,
            "bfind" if parts.contains(&"shiftamt") => Unary::HighestShift,
            "bfind" => Unary::Highest,
            "sqrt" => Unary::Root,
            "rcp" => Unary::Reciprocal,
            _ => return None,
        })
    }

    pub fn of(self, ty: Type, value: u64) -> u64 {
        let value = ty.cut(value);
        if ty.kind == Kind::Float {
            return float(
                ty,
                |[a, _, _]| match self {
                    Unary::Negate => -a,
                    Unary::Absolute => a.abs(),
                    Unary::Reciprocal => 1.0 / a,
                    _ => a.sqrt(),
                },
                [value, 0, 0],
            );
        }
        let zeros = u64::from(value.leading_zeros() - (64 - ty.bits.min(64)));
        let none = u64::from(u32::MAX);
        match self {
            Unary::Not => ty.cut(!value),
            Unary::Negate => ty.cut(value.wrapping_neg()),
            Unary::Absolute => ty.signed(value).unsigned_abs(),
            Unary::Ones => u64::from(value.count_ones()),
            Unary::LeadingZeros => zeros,
            Unary::Reverse => value.reverse_bits() >> (64 - ty.bits),
            Unary::Highest | Unary::HighestShift if value == 0 => none,
            Unary::Highest => u64::from(ty.bits) - 1 - zeros,
            Unary::HighestShift => zeros,
            Unary::Root | Unary::Reciprocal => value,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binary {
    Add,
    /// Adds floats, rounding towards zero.
    AddToZero,
    Subtract,
    Multiply,
    MultiplyHigh,
    /// The full product, which is twice as wide as the operands.
    MultiplyWide,
    Divide,
    Remainder,
    Least,
    Most,
    And,
    Or,
    Xor,
    Left,
    Right,
    /// Shifts an unsigned number right, and keeps this many bits.
    Field(u8),
}

impl Binary {
    pub fn read(name: &str, parts: &[&str]) -> Option<Binary> {
        Some(match name {
            "add" if parts.contains(&"rz") => Binary::AddToZero,
            "add" => Binary::Add,
            "sub" => Binary::Subtract,
            "mul" if parts.contains(&"hi") => Binary::MultiplyHigh,
            "mul" if parts.contains(&"wide") => Binary::MultiplyWide,
            "mul" => Binary::Multiply,
            "div" => Binary::Divide,
            "rem" => Binary::Remainder,
            "min" => Binary::Least,
            "max" => Binary::Most,
            "and" => Binary::And,
            "or" => Binary::Or,
            "xor" => Binary::Xor,
            "shl" => Binary::Left,
            "shr" => Binary::Right,
            _ => return None,
        })
    }

    pub fn of(self, ty: Type, a: u64, b: u64) -> u64 {
        if self == Binary::AddToZero {
            let [a, b] = [a, b].map(|value| f64::from(f32::from_bits(value as u32)));
            return sum_to_zero(a, b);
        }
        if ty.kind == Kind::Float {
            return float(
                ty,
                |[a, b, _]| match self {
                    Binary::Add => a + b,
                    Binary::Subtract => a - b,
                    Binary::Multiply => a * b,
                    Binary::Divide => a / b,
                    Binary::Least => a.min(b),
                    _ => a.max(b),
                },
                [a, b, 0],
            );
        }
        let is_signed = ty.kind == Kind::Signed;
        let (x, y) = (ty.widen(a), ty.widen(b));
        let wide = |x: u64, y: u64| match is_signed {
            true => (i128::from(x as i64) * i128::from(y as i64)) as u128,
            false => u128::from(x) * u128::from(y),
        };
        // A shift distance has 32 bits. A shift by the full width or more leaves only the sign.
        let by = b as u32;
        let value = match self {
            Binary::Add | Binary::AddToZero => x.wrapping_add(y),
            Binary::Subtract => x.wrapping_sub(y),
            Binary::Multiply => x.wrapping_mul(y),
            Binary::MultiplyHigh => (wide(x, y) >> ty.bits) as u64,
            Binary::MultiplyWide => return wide(x, y) as u64,
            // Division by zero is undefined; GPUs return all ones.
            Binary::Divide | Binary::Remainder if y == 0 => u64::MAX,
            Binary::Divide if is_signed => (x as i64).wrapping_div(y as i64) as u64,
            Binary::Divide => x / y,
            Binary::Remainder if is_signed => (x as i64).wrapping_rem(y as i64) as u64,
            Binary::Remainder => x % y,
            Binary::Least if is_signed => (x as i64).min(y as i64) as u64,
            Binary::Least => x.min(y),
            Binary::Most if is_signed => (x as i64).max(y as i64) as u64,
            Binary::Most => x.max(y),
            Binary::And => x & y,
            Binary::Or => x | y,
            Binary::Xor => x ^ y,
            Binary::Left => {
                if by < ty.bits {
                    x << by
                } else {
                    0
                }
            }
            Binary::Right if is_signed => ((x as i64) >> by.min(ty.bits - 1)) as u64,
            Binary::Field(bits) => x.checked_shr(by).unwrap_or(0) & !u64::MAX.checked_shl(bits.into()).unwrap_or(0),
            Binary::Right => {
                if by < ty.bits {
                    x >> by
                } else {
                    0
                }
            }
        };
        ty.cut(value)
    }
}

/// A comparison, defined by the orderings of its two operands for which it holds, and whether it holds if an operand is
/// NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compare {
    less: bool,
    equal: bool,
    greater: bool,
    unordered: bool,
}

impl Compare {
    pub fn read(name: &str) -> Result<Compare, String> {
        // With the suffix `u`, a float comparison also holds for NaN.
        let (name, unordered) = match name {
            "equ" | "neu" | "ltu" | "leu" | "gtu" | "geu" => (&name[..2], true),
            _ => (name, name == "nan"),
        };
        let (less, equal, greater) = match name {
            "eq" => (false, true, false),
            "ne" => (true, false, true),
            "lt" => (true, false, false),
            "le" => (true, true, false),
            "gt" => (false, false, true),
            "ge" => (false, true, true),
            "num" => (true, true, true),
            "nan" => (false, false, false),
            _ => return Err(format!("the comparison `{name}` is not known")),
        };
        Ok(Compare { less, equal, greater, unordered })
    }

    pub fn of(self, ty: Type, a: u64, b: u64) -> bool {
        let order = match ty.kind {
            Kind::Float => as_float(ty, a).partial_cmp(&as_float(ty, b)),
            Kind::Signed => Some(ty.signed(a).cmp(&ty.signed(b))),
            _ => Some(ty.cut(a).cmp(&ty.cut(b))),
        };
        match order {
            None => self.unordered,
            Some(Ordering::Less) => self.less,
            Some(Ordering::Equal) => self.equal,
            Some(Ordering::Greater) => self.greater,
        }
    }
}

/// Selects four of eight bytes. Each has a four-bit selector, whose highest bit selects only the byte's sign.
pub fn permute(a: u64, b: u64, which: u64) -> u64 {
    let bytes = (b << 32 | a & 0xffff_ffff).to_le_bytes();
    let chosen = |at: u64| {
        let by = which >> (4 * at);
        let byte = bytes[(by & 7) as usize];
        u64::from(if by & 8 == 0 { byte } else { ((byte as i8) >> 7) as u8 }) << (8 * at)
    };
    (0..4).map(chosen).sum()
}

/// Shifts the 64 bits formed by `high` and `low`, and returns one half of them.
pub fn funnel(left: bool, wraps: bool, low: u64, high: u64, by: u64) -> u64 {
    let (all, by) = (high << 32 | low & 0xffff_ffff, by as u32);
    let by = if wraps { by % 32 } else { by.min(32) };
    if left { all << by >> 32 } else { all >> by & 0xffff_ffff }
}

/// How a float is rounded to an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Round {
    Nearest,
    ToZero,
    Down,
    Up,
}

impl Round {
    pub fn read(parts: &[&str]) -> Option<Round> {
        let all = [("rni", Round::Nearest), ("rzi", Round::ToZero), ("rmi", Round::Down), ("rpi", Round::Up)];
        all.into_iter().find(|(name, _)| parts.contains(name)).map(|(_, round)| round)
    }

    fn of(self, value: f64) -> f64 {
        match self {
            Round::Nearest => value.round_ties_even(),
            Round::ToZero => value.trunc(),
            Round::Down => value.floor(),
            Round::Up => value.ceil(),
        }
    }
}

/// Returns `into` with `len` bits, starting at bit `at`, replaced by the low bits of `with`.
pub fn insert(ty: Type, [with, into, at, len]: [u64; 4]) -> u64 {
    let (at, len) = ((at & 0xff).min(64) as u32, (len & 0xff).min(64) as u32);
    let ones = if len == 64 { u64::MAX } else { (1 << len) - 1 };
    let mask = ones.checked_shl(at).unwrap_or(0);
    ty.cut(into & !mask | with.checked_shl(at).unwrap_or(0) & mask)
}

pub fn convert(to: Type, from: Type, round: Option<Round>, value: u64) -> u64 {
    let rounded = || round.map_or_else(|| as_float(from, value), |round| round.of(as_float(from, value)));
    match (from.kind, to.kind) {
        (Kind::Float, Kind::Float) => from_float(to, rounded()),
        // A value that is too large saturates.
        (Kind::Float, Kind::Signed) if to.bits == 32 => to.cut(rounded() as i32 as u64),
        (Kind::Float, Kind::Signed) => to.cut(rounded() as i64 as u64),
        (Kind::Float, _) if to.bits == 32 => u64::from(rounded() as u32),
        (Kind::Float, _) => to.cut(rounded() as u64),
        // Round only once, to the target width.
        (Kind::Signed, Kind::Float) if to.bits == 32 => u64::from((from.signed(value) as f32).to_bits()),
        (_, Kind::Float) if to.bits == 32 => u64::from((from.cut(value) as f32).to_bits()),
        (Kind::Signed, Kind::Float) => from_float(to, from.signed(value) as f64),
        (_, Kind::Float) => from_float(to, from.cut(value) as f64),
        _ => to.cut(from.widen(value)),
    }
}

/// Adds two numbers, and rounds the sum towards zero to a 32-bit float.
fn sum_to_zero(a: f64, b: f64) -> u64 {
    let sum = a + b;
    // The exact rounding error of the sum (Knuth's two-sum).
    let (of_b, of_a) = (sum - a, sum - (sum - a));
    let lacks = (a - of_a) + (b - of_b);
    let near = sum as f32;
    let is_beyond = f64::from(near).abs() > sum.abs() || f64::from(near) == sum && lacks * sum < 0.0;
    // Subtracting one from the bits gives the next float towards zero.
    u64::from(near.to_bits() - u32::from(is_beyond && near.is_finite() && near != 0.0))
}

fn as_float(ty: Type, value: u64) -> f64 {
    if ty.bits == 32 { f64::from(f32::from_bits(value as u32)) } else { f64::from_bits(value) }
}

fn from_float(ty: Type, value: f64) -> u64 {
    if ty.bits == 32 { u64::from((value as f32).to_bits()) } else { value.to_bits() }
}

/// Computes with floats. For two 32-bit operands, computing with 64 bits and rounding once gives the same result.
fn float(ty: Type, f: impl Fn([f64; 3]) -> f64, of: [u64; 3]) -> u64 {
    from_float(ty, f(of.map(|value| as_float(ty, value))))
}

pub fn multiply_add(ty: Type, to_zero: bool, a: u64, b: u64, c: u64) -> u64 {
    match (ty.kind, ty.bits) {
        (Kind::Float, 32) if to_zero => {
            let [a, b, c] = [a, b, c].map(|value| f64::from(f32::from_bits(value as u32)));
            // The product of two such numbers is exact in 64 bits.
            sum_to_zero(a * b, c)
        }
        (Kind::Float, 32) => {
            let [a, b, c] = [a, b, c].map(|value| f32::from_bits(value as u32));
            u64::from(a.mul_add(b, c).to_bits())
        }
        (Kind::Float, _) => float(ty, |[a, b, c]| a.mul_add(b, c), [a, b, c]),
        _ => ty.cut(a.wrapping_mul(b).wrapping_add(c)),
    }
}
