//! Parses one instruction and its operands.

use super::*;
use crate::alu::{Binary, Compare, Round, Unary};

impl Parser {
    fn source(&mut self, scope: &Names) -> Result<Source, Refused> {
        let negative = self.is('-');
        let word = self.word()?;
        if let Some(value) = number(&word) {
            return Ok(Source::Value(if negative { value.wrapping_neg() } else { value }));
        }
        let special = match &*word {
            "%tid.x" => Some(Special::Thread),
            "%ctaid.x" => Some(Special::Block),
            "%ntid.x" => Some(Special::Threads),
            "%nctaid.x" => Some(Special::Blocks),
            "%laneid" => Some(Special::WarpLane),
            "%globaltimer" => Some(Special::Nanoseconds),
            "%smid" => Some(Special::Multiprocessor),
            "%clock64" => Some(Special::Cycles),
            _ => None,
        };
        if let Some(special) = special {
            return Ok(Source::Special(special));
        }
        if let Some(at) = scope.shared.get(&word) {
            return Ok(Source::Shared(*at));
        }
        if let Some(at) = scope.local.get(&word) {
            return Ok(Source::Local(*at));
        }
        if let Some((address, _)) = self.module.globals.get(&word) {
            return Ok(Source::Value(*address));
        }
        if let Some(index) = self.module.by_name.get(&word) {
            return Ok(Source::Value(FUNCTIONS + *index as u64));
        }
        let register = scope.register(&word)?;
        self.reads.push(register);
        Ok(Source::Register(register))
    }

    fn into(&mut self, scope: &Names) -> Result<u32, Refused> {
        let name = self.word()?;
        if name == "_" {
            return Ok(NOWHERE);
        }
        let register = scope.register(&name)?;
        self.writes.push(register);
        Ok(register)
    }

    /// Reads one operand, or several in braces.
    fn several<T>(&mut self, mut one: impl FnMut(&mut Parser) -> Result<T, Refused>) -> Result<Vec<T>, Refused> {
        if !self.is('{') {
            return Ok(vec![one(self)?]);
        }
        let mut all = vec![one(self)?];
        while self.is(',') {
            all.push(one(self)?);
        }
        self.expect('}')?;
        Ok(all)
    }

    fn address(&mut self, scope: &Names) -> Result<Address, Refused> {
        self.expect('[')?;
        let param = match self.peek() {
            Token::Word(word) => scope.params.get(word).copied(),
            Token::Mark(_) => None,
        };
        let base = match param {
            Some(_) => {
                self.at += 1;
                Source::Value(0)
            }
            None => self.source(scope)?,
        };
        let offset = if self.is('+') { self.number()? as i64 } else { 0 };
        self.expect(']')?;
        Ok(match param {
            Some((at, _)) => Address::Param(at + offset as u32),
            None => Address::Memory(base, offset),
        })
    }

    pub(super) fn instruction(&mut self, scope: &mut Names, word: &str) -> Result<Op, Refused> {
        let parts: Vec<&str> = word.split('.').collect();
        let last = || Type::read(parts[parts.len() - 1]);
        let (name, has, order) = (parts[0], |part: &str| parts.contains(&part), Order::read(&parts));
        macro_rules! operands {
            ($first:ident $(, $rest:ident)*) => {
                let $first = self.source(scope)?;
                $(self.expect(',')?; let $rest = self.source(scope)?;)*
            };
        }
        macro_rules! into {
            () => {{
                let into = self.into(scope)?;
                self.expect(',')?;
                into
            }};
        }
        // These modifiers would change the result, and are not implemented.
        let is_refused = ["sat", "rm", "rp", "f16", "f16x2", "bf16"].into_iter().any(has);
        if is_refused || name == "mad" && (has("wide") || has("hi")) || name == "mul" && has("rz") {
            return Err("this instruction is not known".into());
        }
        if let Some(unary) = Unary::read(name, &parts) {
            let (into, ty) = (into!(), last()?);
            return Ok(Op::Unary(unary, ty, into, self.source(scope)?));
        }
        if let Some(binary) = Binary::read(name, &parts) {
            let (into, ty) = (into!(), last()?);
            operands!(a, b);
            return Ok(Op::Binary(binary, ty, into, a, b));
        }
        Ok(match name {
            "mad" | "fma" => {
                let (into, ty) = (into!(), last()?);
                operands!(a, b, c);
                Op::MulAdd(ty, has("rz"), into, [a, b, c])
            }
            "bfe" if last()?.kind == Kind::Unsigned => {
                let (into, ty) = (into!(), last()?);
                operands!(of, at, len);
                let (Source::Value(at), Source::Value(len)) = (at, len) else {
                    return Err("only constant fields are known".into());
                };
                Op::Binary(Binary::Field(len as u8), ty, into, of, Source::Value(at & 0xff))
            }
            "bfi" => {
                let (into, ty) = (into!(), last()?);
                operands!(a, b, at, len);
                Op::Insert(ty, into, [a, b, at, len])
            }
            "selp" => {
                let (into, ty) = (into!(), last()?);
                operands!(a, b, which);
                Op::Select(ty, into, a, b, which)
            }
            "setp" => {
                let (into, ty) = (into!(), last()?);
                operands!(a, b);
                Op::Compare(Compare::read(parts[1])?, ty, into, a, b)
            }
            "cvt" => {
                let (to, from) = (Type::read(parts[parts.len() - 2])?, last()?);
                let into = into!();
                Op::Convert { to, from, round: Round::read(&parts), into, of: self.source(scope)? }
            }
            "shf" => {
                let into = into!();
                operands!(low, high, by);
                Op::Funnel { left: has("l"), wraps: has("wrap"), into, of: [low, high, by] }
            }
            "prmt" if parts.len() == 2 => {
                let into = into!();
                operands!(a, b, which);
                Op::Permute(into, a, b, which)
            }
            // Addresses are the same in all spaces here.
            "cvta" => {
                let into = into!();
                Op::Pack(vec![into], vec![self.source(scope)?], last()?)
            }
            "mov" => {
                let ty = last()?;
                let into = self.several(|parser| parser.into(scope))?;
                self.expect(',')?;
                let of = self.several(|parser| parser.source(scope))?;
                Op::Pack(into, of, ty)
            }
            "ld" => {
                let ty = last()?;
                let into = self.several(|parser| parser.into(scope))?;
                self.expect(',')?;
                Op::Load { address: self.address(scope)?, ty, order, into }
            }
            "st" => {
                let address = self.address(scope)?;
                self.expect(',')?;
                Op::Store { address, ty: last()?, order, of: self.several(|parser| parser.source(scope))? }
            }
            "atom" | "red" => {
                let kinds = [
                    ("add", Atomic::Add),
                    ("max", Atomic::Max),
                    ("min", Atomic::Min),
                    ("and", Atomic::And),
                    ("or", Atomic::Or),
                    ("exch", Atomic::Exchange),
                    ("cas", Atomic::Swap),
                ];
                let kind = kinds.into_iter().find(|(name, _)| has(name)).ok_or("this atomic is not known")?.1;
                if ![32, 64].contains(&last()?.bits) {
                    return Err("this atomic is not known".into());
                }
                let into = if name == "red" { NOWHERE } else { into!() };
                // A reduction returns nothing, so it acquires nothing.
                let order = Order { is_strong: true, acquires: order.acquires && name == "atom", ..order };
                let address = self.address(scope)?;
                self.expect(',')?;
                let by = self.source(scope)?;
                let with = if self.is(',') { self.source(scope)? } else { Source::Value(0) };
                Op::Atomic { kind, order, ty: last()?, into, address, by, with }
            }
            "bra" => {
                let label = self.word()?;
                scope.open.push((scope.function.code.len(), label));
                Op::Branch(0)
            }
            "call" => self.call(scope)?,
            "ret" | "exit" => Op::Return,
            "bar" | "barrier" if has("warp") => Op::SyncWarp(self.source(scope)?),
            "bar" | "barrier" if has("sync") => Op::Barrier(self.source(scope)?),
            "vote" if has("ballot") => {
                let into = into!();
                operands!(vote, members);
                Op::Ballot { into, vote, members }
            }
            "shfl" if has("idx") => {
                let into = self.into(scope)?;
                let valid = if self.is('|') { Some(self.into(scope)?) } else { None };
                self.expect(',')?;
                operands!(of, warp_lane, _clamp, members);
                Op::Shuffle { into, valid, of, warp_lane, members }
            }
            "match" if has("any") => {
                let into = into!();
                operands!(of, members);
                Op::Match { into, of, members }
            }
            "nanosleep" => Op::Sleep(self.source(scope)?),
            "fence" | "membar" => {
                let (acquires, releases) = (!has("release"), !has("acquire"));
                Op::Fence(Order { is_strong: true, acquires, releases, ..order })
            }
            "trap" => Op::Trap,
            _ => return Err("this instruction is not known".into()),
        })
    }

    /// Reads `(retval0), function, (param0, param1)`, or the same with a register and a prototype.
    fn call(&mut self, scope: &Names) -> Result<Op, Refused> {
        let spans = |parser: &mut Parser| {
            let mut all = Vec::new();
            while !parser.is(')') {
                let name = parser.word()?;
                all.push(*scope.params.get(&name).ok_or_else(|| format!("there is no parameter `{name}`"))?);
                parser.is(',');
            }
            Ok::<Vec<Span>, Refused>(all)
        };
        let result = if self.is('(') { spans(self)?.first().copied() } else { None };
        self.is(',');
        let to = self.source(scope)?;
        self.is(',');
        let args = if self.is('(') { spans(self)? } else { Vec::new() };
        if self.is(',') {
            self.word()?;
        }
        Ok(Op::Call { to, result, args })
    }
}
