//! The intermediate representation: an actor module as a typed tree.
//!
//! The front end (`front`) turns the user's tokens into a [`Module`] or into errors at tokens; it has
//! resolved every name, inferred every type and refused everything outside the subset. The back ends
//! (`native`, `cuda`) therefore never fail, never guess, and never look at the user's tokens again.
//!
//! The front end also guarantees that:
//! - every [`Expr`] has its final type; an integer literal fits its type;
//! - names of locals are unique in a function ([`Local`] indexes), so shadowing is already resolved;
//! - the call graph has no cycle, and `functions` is in callee-before-caller order;
//! - no struct or enum contains itself;
//! - `match` is exhaustive, and a variant pattern names only fields that exist;
//! - constants are folded: a use of a constant is a literal (or an array of literals).

use proc_macro2::{Ident, Span, TokenStream};

/// One actor type: the module under `#[ringhold::actor]`.
pub struct Module {
    /// The module's name; also the actor type's name unless the attribute gives another.
    pub ident: Ident,
    /// The registered name of the actor type, e.g. `account`.
    pub name: String,
    /// The visibility and doc comments are kept as written.
    pub vis: syn::Visibility,
    pub docs: Vec<syn::Attribute>,
    pub threads_per_actor: u32,
    pub key: KeyType,
    pub version: u32,
    /// In ascending order.
    pub formers: Vec<Former>,
    pub consts: Vec<Const>,
    pub structs: Vec<Struct>,
    pub enums: Vec<Enum>,
    pub functions: Vec<Function>,
    /// Index into `structs` of `State`.
    pub state: usize,
    /// Index into `enums` of `Message`.
    pub message: usize,
    /// Index into `enums` of `Reply`. A module without `enum Reply` gets an empty `None` variant named `Nothing`.
    pub reply: usize,
    /// Index into `functions` of `handle`.
    pub handle: usize,
    /// Other actor modules that this one sends to.
    pub foreign: Vec<Foreign>,
    /// The texts of the lines that are logged.
    pub log_lines: Vec<String>,
    /// The explicit checks, which [`Builtin::Check`] refers to.
    pub checks: Vec<crate::faults::Check>,
    /// Shared modules whose items are among these, by their paths in the module.
    pub shared: Vec<syn::Path>,
    /// In a translated source file: lines in ascending order, each with the line of the original that it begins.
    pub origins: Vec<(u32, u32)>,
    /// In a translated source file: causes of faults, each with its name in the original language.
    pub renamed_causes: Vec<(String, String)>,
    /// The first use of a type that [grows](BuiltinType::grows). Only `ringhold-source` can compile a module that has one.
    pub grows_at: Option<Span>,
}

impl Module {
    /// Returns the line that a fault in this line reports.
    pub fn reported_line(&self, line: u32) -> u32 {
        let before = self.origins.partition_point(|(start, _)| *start <= line);
        self.origins[..before].last().map_or(line, |(_, original)| *original)
    }
}

/// The type of an actor's keys, as `KeyType` in `kernels/actor/src/id/typed.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    Untyped,
    U64,
    Text(u8),
    Uuid,
}

impl KeyType {
    /// Returns how many bytes of text follow each state and message.
    pub fn bytes(self) -> u32 {
        match self {
            KeyType::Untyped | KeyType::U64 => 0,
            KeyType::Text(capacity) => capacity.into(),
            KeyType::Uuid => UUID_BYTES,
        }
    }
}

/// A `Uuid` is stored as its text.
pub const UUID_BYTES: u32 = 36;

/// A former version of the actor.
pub struct Former {
    pub version: u32,
    /// Whether it is marked `#[retired]`.
    pub is_retired: bool,
    /// Its types and constants alone.
    pub module: Module,
    /// Its functions, as they are written.
    pub code: Vec<TokenStream>,
    /// `None` if it was as in the next version.
    pub key: Option<KeyType>,
    pub state: Option<FormerType>,
    pub message: Option<FormerType>,
    pub reply: Option<FormerType>,
}

/// A state, a message or a reply of a former version.
pub struct FormerType {
    pub ident: Ident,
    /// The function that converts it.
    pub function: Option<Ident>,
}

/// A module brought in with `use path::to::other_actor;`, whose messages this module may send.
pub struct Foreign {
    pub ident: Ident,
    /// The whole path as written, for the native back end.
    pub path: syn::Path,
}

pub struct Const {
    pub ident: Ident,
    pub vis: syn::Visibility,
    pub docs: Vec<syn::Attribute>,
    pub ty: Ty,
    pub value: Expr,
}

#[derive(Clone)]
pub struct Struct {
    /// The built-in type that this is an instance of, or `None` if it is user-defined.
    pub made: Option<BuiltinType>,
    /// Whether it is declared in a shared module.
    pub shared: bool,
    pub ident: Ident,
    pub vis: syn::Visibility,
    pub docs: Vec<syn::Attribute>,
    pub fields: Vec<Field>,
}

#[derive(Clone)]
pub struct Field {
    pub ident: Ident,
    pub vis: syn::Visibility,
    pub docs: Vec<syn::Attribute>,
    pub ty: Ty,
    /// The encoded value of `#[default(..)]`, without the zeros at its end. A value that grows keeps them, and has its tail.
    pub default: Option<Vec<u8>>,
}

#[derive(Clone)]
pub struct Enum {
    /// The built-in type that this is an instance of, or `None` if it is user-defined.
    pub made: Option<BuiltinType>,
    /// Whether it is declared in a shared module.
    pub shared: bool,
    pub ident: Ident,
    pub vis: syn::Visibility,
    pub docs: Vec<syn::Attribute>,
    /// The tag of a variant is its index.
    pub variants: Vec<Variant>,
}

#[derive(Clone)]
pub struct Variant {
    pub ident: Ident,
    pub docs: Vec<syn::Attribute>,
    /// Empty for a unit variant.
    pub fields: Vec<Field>,
}

/// Built-in types that a module uses. The front end declares their instances among the module's `structs` and `enums`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BuiltinType {
    /// `None` and `Some`.
    Option,
    /// `Ok` and `Err`. A variant that holds `()` has no field.
    Result,
    Tuple,
    /// Text of up to this many bytes. Its only field is an array of them, padded with zeros.
    Text(u32),
    /// A UUID. It has the field of a `Text`.
    Uuid,
    /// A queue of up to this many items: the fields `head`, `len` and `items`.
    Ring(u32),
    /// A map of up to this many entries: the fields `len`, `keys` and `values`.
    Map(u32),
    /// A point in time. Its only field is `micros`, an `i64`.
    Timestamp,
    /// A length of time, with the same field.
    Duration,
    /// A set of up to this many items: the fields `len` and `keys`.
    Set(u32),
    /// A day. Its only field is `days`, an `i64`.
    Date,
    /// A decimal number: the fields `low` and `high`, each a `u64`.
    Decimal,
    /// Text of any length, in the column `bytes`.
    String,
    /// Any number of items, in the column `items`.
    List,
    /// Any number of entries, in the columns `keys` and `values`.
    Dict,
    /// Any number of different items, in the column `keys`.
    GrowingSet,
}

impl BuiltinType {
    /// Returns whether a value is the handle of a buffer in the heap. Its fields are an array of length zero for each column of that
    /// buffer, and then `at`, `len` and `room`, as in `kernels/actor/src/schema/growing.rs`.
    pub fn grows(self) -> bool {
        matches!(self, BuiltinType::String | BuiltinType::List | BuiltinType::Dict | BuiltinType::GrowingSet)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Int {
    I8,
    I16,
    I32,
    I64,
    U8,
    U16,
    U32,
    U64,
}

impl Int {
    /// Returns the type's name in Rust.
    pub fn name(self) -> &'static str {
        ["i8", "i16", "i32", "i64", "u8", "u16", "u32", "u64"][self as usize]
    }

    pub fn bits(self) -> u32 {
        match self {
            Int::I8 | Int::U8 => 8,
            Int::I16 | Int::U16 => 16,
            Int::I32 | Int::U32 => 32,
            Int::I64 | Int::U64 => 64,
        }
    }

    pub fn is_signed(self) -> bool {
        matches!(self, Int::I8 | Int::I16 | Int::I32 | Int::I64)
    }

    /// Returns the smallest and the largest value.
    pub fn limits(self) -> (i128, i128) {
        let count = 1 << self.bits();
        if self.is_signed() { (-count / 2, count / 2 - 1) } else { (0, count - 1) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Float {
    F32,
    F64,
}

impl Float {
    /// Returns the type's name in Rust.
    pub fn name(self) -> &'static str {
        ["f32", "f64"][self as usize]
    }
}

/// A type of the subset. Values of every type but `Unit` and `Never` are plain data with the C layout.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ty {
    Unit,
    /// The type of `return`, `break`, `continue` and of an endless `loop`; fits every type.
    Never,
    Bool,
    Int(Int),
    Float(Float),
    /// `ActorId`: 16 bytes, align 8: key u64 at 0, type u32 at 8, four zero bytes.
    ActorId,
    /// Laid out as an `ActorId`.
    Timer,
    /// The right to answer an ask of this module's actors (`None`), or of `foreign[i]`'s: laid out as an `ActorId`.
    Asker(Option<usize>),
    Array(Box<Ty>, u32),
    Struct(usize),
    Enum(usize),
    /// `&T`, or `&mut T` if the flag is true. It is the type of a local or a function's result, or part of a local's `Option`,
    /// `Result` or tuple.
    Ref(Box<Ty>, bool),
    /// The message enum of `foreign[i]`; only ever the message argument of a send.
    ForeignMessage(usize),
}

/// How a parameter is passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    Value,
    Ref,
    RefMut,
}

pub struct Function {
    /// The name. For a copy of a generic function, it includes the integer type.
    pub ident: Ident,
    pub vis: syn::Visibility,
    /// Whether it is written in a shared module.
    pub shared: bool,
    pub docs: Vec<syn::Attribute>,
    /// For a method, the type it is defined on; `self` is then `params[0]`.
    pub owner: Option<Ty>,
    /// `State`, `Message` and `Context` in `handle` are ordinary parameters.
    pub params: Vec<Param>,
    pub result: Ty,
    pub body: Block,
    /// All locals, parameters first and in order.
    pub locals: Vec<LocalInfo>,
    /// Whether running it can end in a fault (division, index, clamp, or a call of such a function).
    pub can_fault: bool,
    /// An upper bound of the messages and events that one call produces.
    pub outputs_max: u64,
    /// The reference parameters that a data-parallel loop accesses. Callers must pass parts of the actor's state.
    pub in_state: Vec<Local>,
}

impl Function {
    /// Returns whether code outside the actor can call it.
    pub fn is_open(&self) -> bool {
        let is_public = !matches!(self.vis, syn::Visibility::Inherited);
        is_public && self.params.iter().all(|param| param.kind == ParamKind::Plain)
    }

    /// The parameter that a reference in the result comes from: `self`, or the only one that is a reference.
    pub fn source(&self) -> Option<usize> {
        let is_reference = |param: &Param| param.kind == ParamKind::Plain && param.pass != Pass::Value;
        matches!(self.result, Ty::Ref(..)).then(|| self.params.iter().position(is_reference)).flatten()
    }
}

pub struct Param {
    pub local: Local,
    pub pass: Pass,
    pub kind: ParamKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ParamKind {
    Plain,
    /// `ctx: &mut Context`; at most one in a function, always `RefMut`, and no other use of it than
    /// `Ctx*` expressions and passing it on as an argument (`Argument::Context`).
    Context,
}

/// Index into `Function::locals`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Local(pub usize);

pub struct LocalInfo {
    /// As the user wrote it (two locals may share it); `self` for a receiver.
    pub ident: Ident,
    /// Meaningless (`Unit`) for the context parameter.
    pub ty: Ty,
    /// Whether it was declared `mut`.
    pub mutable: bool,
}

pub struct Block {
    pub statements: Vec<Statement>,
    /// The block's value, if it has one.
    pub value: Option<Box<Expr>>,
    /// `Never` when control cannot reach the end.
    pub ty: Ty,
}

pub enum Statement {
    /// `let x: T = value;` or, without a value, `let x: T;` (assigned later; rustc or `ringhold-source` checks that it was).
    Let {
        local: Local,
        value: Option<Expr>,
    },
    Expr(Expr),
}

pub struct Expr {
    pub ty: Ty,
    pub span: Span,
    pub kind: ExprKind,
    /// Whether this integer operation faults if its result does not fit, or its shift count is outside the type's width. Otherwise it
    /// wraps. Only operators, `Pow`, `Abs`, `DivEuclid` and `RemEuclid` can be strict, and only if [they may overflow](crate::overflow).
    pub is_strict: bool,
}

impl Expr {
    /// Creates an expression that is not strict.
    pub fn new(ty: Ty, span: Span, kind: ExprKind) -> Expr {
        Expr { ty, span, kind, is_strict: false }
    }
}

pub enum ExprKind {
    Bool(bool),
    /// The value's two's complement bits, sign-extended to 128 bits.
    Int(i128),
    /// The bits as an f64; an f32 literal was rounded once, from the decimal text, to f32 and then widened.
    Float(f64),
    /// The value that zero bytes encode.
    Zero,
    /// Reading a place.
    Place(Place),
    Array(Vec<Expr>),
    /// `[value; length]`; the value is evaluated once.
    Repeat(Box<Expr>, u32),
    /// Fields in the order written (the order of evaluation); every field exactly once.
    Struct {
        id: usize,
        fields: Vec<(usize, Expr)>,
    },
    /// Fields in the order written; every field exactly once.
    Variant {
        id: usize,
        variant: usize,
        fields: Vec<(usize, Expr)>,
    },
    /// A message of another actor module, or one of its replies; rustc checks the fields natively, exact types in C++.
    ForeignVariant {
        foreign: usize,
        is_reply: bool,
        variant: Ident,
        fields: Vec<(Ident, Expr)>,
    },
    /// `id(key)` of this module (`None`) or of another actor module. A key that is a `Text` or a `Uuid` occurs only directly as
    /// the receiver of a send, whose message then carries it.
    MakeId {
        foreign: Option<usize>,
        key: Box<Expr>,
    },
    /// `&place`, or `&mut place` if the flag is true.
    Borrow(Place, bool),
    /// `&value` and `&mut value`, as an argument: the value lives as long as the call.
    BorrowTemporary(Box<Expr>, bool),
    /// `-x`; `!x` for bool and integers.
    Unary(UnOp, Box<Expr>),
    Binary(BinOp, Box<Expr>, Box<Expr>),
    /// `&&` and `||`.
    And(Box<Expr>, Box<Expr>),
    Or(Box<Expr>, Box<Expr>),
    /// `expr as T`: between integers, bool to integer, integer to float, float to integer (saturating,
    /// NaN is 0), float to float, unit-only enum to integer.
    Cast(Box<Expr>),
    /// `place = value`. The value is evaluated first, then the place's indexes (as in Rust).
    Assign(Place, Box<Expr>),
    /// `place op= value`. For primitive types Rust evaluates the value first, then the place.
    AssignOp(BinOp, Place, Box<Expr>),
    Call {
        function: usize,
        arguments: Vec<Argument>,
    },
    /// A built-in method of a number; see [`Builtin`] for arity and meaning.
    Builtin(Builtin, Vec<Expr>),
    If {
        condition: Box<Expr>,
        then: Block,
        otherwise: Option<Box<Expr>>,
    },
    Match {
        subject: Box<Expr>,
        arms: Vec<Arm>,
    },
    Block(Block),
    /// Labels are numbers, unique in the function.
    Loop {
        label: u32,
        body: Block,
    },
    While {
        label: u32,
        condition: Box<Expr>,
        body: Block,
    },
    /// `for local in from..to` or `..=`, or over the same `reversed`; both bounds are evaluated once, `from` first.
    For {
        label: u32,
        local: Local,
        from: Box<Expr>,
        to: Box<Expr>,
        inclusive: bool,
        reversed: bool,
        body: Block,
    },
    /// `for local in ctx.threads(from..to)`: the iterations are distributed over the actor's threads.
    Threads(Box<Threads>),
    /// `break` with the value of a `loop`.
    Break {
        label: u32,
        value: Option<Box<Expr>>,
    },
    Continue {
        label: u32,
    },
    Return(Option<Box<Expr>>),
    /// `ctx.id()`, `ctx.sender()`: `ActorId`.
    CtxId,
    CtxSender,
    /// `ctx.key()` of an actor whose keys are `Text` or `Uuid`.
    CtxKey,
    /// `ctx.now()`: the HLC stamp as a u64.
    CtxNow,
    /// `ctx.random()`: the next u64 of this run of the handler.
    CtxRandom,
    /// Whether this run of the handler is within its limit of messages and events. The front end inserts it into loops.
    CtxHasRoom,
    /// The argument has the type of this module's `Reply`.
    CtxReply(Box<Expr>),
    /// `ctx.emit(event)`: the event is this module's `Reply` too.
    CtxEmit(Box<Expr>),
    /// `ctx.send(id, message)`: the message is this module's `Message` or a `ForeignMessage`.
    CtxSend {
        to: Box<Expr>,
        message: Box<Expr>,
    },
    /// `ctx.send_after(delay_us: u64, id, message)`.
    CtxSendAfter {
        delay_us: Box<Expr>,
        to: Box<Expr>,
        message: Box<Expr>,
    },
    /// `ctx.forward(id, message)`: as `CtxSend`, of this module's `Message`.
    CtxForward {
        to: Box<Expr>,
        message: Box<Expr>,
    },
    /// `ctx.asker()`: this module's `Asker`.
    CtxAsker,
    /// `ctx.answer(asker, reply)`: the reply is of the module whose `Asker` it is.
    CtxAnswer {
        asker: Box<Expr>,
        reply: Box<Expr>,
    },
    /// `ctx.log(..)`: the module's `line`th, with up to three numbers or `bool`s.
    CtxLog {
        line: usize,
        values: Vec<Expr>,
    },
    /// `ctx.timer()`: `Timer`.
    CtxTimer,
    CtxStop,
    /// `place.take()` of an asker, and `place.cancel()` of a timer, whose value is not used: leaves the place empty.
    TakeAsker(Place),
    /// `timer.is_set()`: bool.
    IsSet(Box<Expr>),
    /// `asker.is_waiting()`: bool.
    IsWaiting(Box<Expr>),
    /// `id.key()`: u64; `id.type_id()`: u32.
    IdKey(Box<Expr>),
    IdType(Box<Expr>),
}

/// A data-parallel loop. No iteration observes the effects of another. The body is left only at its end or by `continue`, and uses
/// the context only to read `id`, `sender` and `now`.
pub struct Threads {
    pub label: u32,
    pub local: Local,
    /// Both bounds are evaluated once, `from` first.
    pub from: Expr,
    pub to: Expr,
    pub inclusive: bool,
    pub body: Block,
    /// The outer locals that the body reads. Reference parameters point into the actor's state; each thread has a copy of the
    /// others.
    pub captures: Vec<Local>,
    /// Whether the body reads `ctx.id()`, `ctx.sender()`, `ctx.now()`.
    pub reads_id: bool,
    pub reads_sender: bool,
    pub reads_now: bool,
    pub reductions: Vec<Reduction>,
}

/// An outer local that a data-parallel loop's iterations combine into, and do not use otherwise.
pub struct Reduction {
    pub local: Local,
    pub by: Combine,
    pub ty: Ty,
}

/// How two values become one. All but the sum of floats are exact, whatever the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Combine {
    /// `x += e`
    Add,
    /// `x |= e`. It applies to bools too, as do the next two.
    Or,
    And,
    Xor,
    /// `x = x.min(e)`
    Min,
    Max,
}

pub enum Argument {
    Value(Expr),
    /// `&place`, or a `&T` parameter passed on.
    Ref(Place),
    /// `&mut place`, or a `&mut T` parameter passed on.
    RefMut(Place),
    /// The context parameter passed on.
    Context,
}

/// A path to storage: a local (or the target of a reference) and projections into it. The reference is read after the indexes are
/// evaluated.
pub struct Place {
    pub root: Local,
    /// Whether `root` is a reference, and this place starts at its target.
    pub deref: bool,
    pub projections: Vec<Projection>,
    /// The type of the whole place.
    pub ty: Ty,
    /// Its first and its last token.
    pub span: Span,
    pub end: Span,
}

pub enum Projection {
    /// Field `index` of struct `id`.
    Field { id: usize, index: usize },
    /// An index of any integer type; negative or past the end is a fault at `span`, unless it is known to be `inside`. With a
    /// `length` of zero, it selects a slot in the column of a buffer.
    Index { index: Expr, length: u32, span: Span, inside: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnOp {
    Neg,
    Not,
}

/// Both operands have the same type, except for shifts, whose right operand may have any integer type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BinOp {
    /// Integers wrap here and below, unless the expression [is strict](Expr::is_strict).
    Add,
    Sub,
    Mul,
    /// Integers: a zero divisor is a fault; `MIN / -1` is `MIN` and `MIN % -1` is 0. Floats: IEEE; `%` is fmod.
    Div,
    Rem,
    /// Also of bools (no short circuit).
    BitAnd,
    BitOr,
    BitXor,
    /// The shift count is masked to the width of the left operand. `>>` of a signed integer is arithmetic.
    Shl,
    Shr,
    /// `Eq` and `Ne` also of bools, `ActorId`s and unit-only enums; the others of numbers only.
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

/// Methods of numbers. The receiver is argument 0; unless said otherwise all arguments and the result
/// have the receiver's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Builtin {
    // Integers.
    WrappingAdd,
    WrappingSub,
    WrappingMul,
    /// (self)
    WrappingNeg,
    /// (self, u32): the count is masked.
    WrappingShl,
    WrappingShr,
    SaturatingAdd,
    SaturatingSub,
    SaturatingMul,
    /// -> bool: whether the product does not fit.
    OverflowingMul,
    /// (self, u32)
    Pow,
    /// (self, u32): the count is taken modulo the width.
    RotateLeft,
    RotateRight,
    /// (self) -> u32
    LeadingZeros,
    TrailingZeros,
    CountOnes,
    CountZeros,
    SwapBytes,
    ReverseBits,
    /// Result is the unsigned type of the same width.
    AbsDiff,
    UnsignedAbs,
    /// Signed only; `MIN.abs()` is `MIN`.
    Abs,
    Signum,
    IsPositive,
    IsNegative,
    /// A zero divisor is a fault.
    DivEuclid,
    RemEuclid,
    /// Unsigned only, -> bool
    IsPowerOfTwo,
    // Integers and floats. Float min and max: a NaN loses to a number; of -0.0 and 0.0, min is -0.0.
    Min,
    Max,
    /// (self, low, high): low > high (or a NaN bound) is a fault.
    Clamp,
    /// (bool) -> (): false is a fault. The number is an index into [`Module::checks`].
    Check(usize),
    Heap(HeapOp),
    // Floats.
    FloatAbs,
    Sqrt,
    Floor,
    Ceil,
    Trunc,
    /// Half away from zero.
    Round,
    /// (self, a, b): fused, rounded once.
    MulAdd,
    IsNan,
    IsFinite,
    IsInfinite,
    /// (self) -> u32 or u64. Every NaN has one pattern: 0x7fc00000, 0x7ff8000000000000.
    ToBits,
    /// `f32::from_bits(x)`, `f64::from_bits(x)`: the argument is u32 or u64, the result is the expression's type.
    FromBits,
}

/// Operations on the types that [grow](BuiltinType::grows). Positions and slots are `u32`s, and all other arguments are references.
/// A text is a `String`, a `Text` or a `Uuid`. A search returns `u32::MAX` if it finds nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeapOp {
    /// (value) -> value: the place that the value is read from gives up its buffers, and is overwritten or not used again.
    Move,
    /// (list, position): makes room for an item, which must be written next.
    Insert,
    /// (dict or set, key): appends a key that is missing. A dict's value must be written next.
    Add,
    /// (collection, slot)
    Remove,
    /// (dict or set, key) -> slot
    Find,
    /// (dict or set, position) -> slot
    SlotAt,
    /// (dict or set, occupied slot) -> position
    PositionOf,
    /// (string, text)
    Append,
    /// (text, text) -> i32: -1, 0 or 1.
    Compare,
    /// (text, text) -> position
    Search,
    /// (string, position) -> the number of characters that begin before the position
    Characters,
}

impl HeapOp {
    /// Returns whether it allocates.
    pub fn can_fault(self) -> bool {
        matches!(self, HeapOp::Insert | HeapOp::Add | HeapOp::Append)
    }
}

pub struct Arm {
    pub pattern: Pattern,
    pub guard: Option<Expr>,
    pub body: Expr,
}

/// Patterns bind by copy, except that a reference local that matches a non-reference points to it. Every alternative of an `Or`
/// binds the same locals.
pub enum Pattern {
    Wild,
    /// `name` or `name @ pattern`.
    Bind {
        local: Local,
        inner: Option<Box<Pattern>>,
    },
    Bool(bool),
    Int(i128),
    /// `low..=high` or `low..high` made inclusive; open ends are filled with the type's limits.
    Range {
        low: i128,
        high: i128,
    },
    /// Omitted fields are not examined.
    Variant {
        id: usize,
        variant: usize,
        fields: Vec<(usize, Pattern)>,
    },
    Struct {
        id: usize,
        fields: Vec<(usize, Pattern)>,
    },
    Or(Vec<Pattern>),
    /// `&pattern`, or `&mut pattern` if the flag is true. Other patterns dereference automatically.
    Deref(Box<Pattern>, bool),
}
