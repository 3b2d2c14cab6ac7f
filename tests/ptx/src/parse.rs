//! Parses PTX, as NVRTC writes it, into instructions with resolved operands.

mod instructions;

use std::collections::HashMap;
use std::iter::Peekable;
use std::str::Chars;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::alu::{Kind, Type};
use crate::model;
pub use crate::program::*;

/// A program, with its variables in memory.
pub struct Module {
    pub functions: Vec<Function>,
    pub by_name: HashMap<String, usize>,
    /// The address and size of each variable in global and constant memory.
    pub globals: HashMap<String, (u64, usize)>,
    /// The storage of the variables. It never moves.
    memory: Vec<Box<[AtomicU64]>>,
    /// Bytes of shared memory that a block needs.
    pub shared_bytes: usize,
    /// The number of instructions in all functions.
    pub instructions: usize,
}

#[derive(Clone, Debug, PartialEq)]
enum Token {
    Word(String),
    Mark(char),
}

struct Lexer<'a> {
    text: Peekable<Chars<'a>>,
    line: u32,
}

impl Iterator for Lexer<'_> {
    type Item = (Token, u32);

    fn next(&mut self) -> Option<(Token, u32)> {
        loop {
            let first = self.text.next()?;
            match first {
                '\n' => self.line += 1,
                _ if first.is_whitespace() => {}
                '/' => while self.text.next_if(|next| *next != '\n').is_some() {},
                '"' => while self.text.next()? != '"' {},
                _ if is_word(first) => {
                    let mut word = String::from(first);
                    while let Some(next) = self.text.next_if(|next| is_word(*next)) {
                        word.push(next);
                    }
                    return Some((Token::Word(word), self.line));
                }
                _ => return Some((Token::Mark(first), self.line)),
            }
        }
    }
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_$%.".contains(c)
}

/// Why a program cannot be read.
type Refused = String;

struct Parser {
    tokens: Vec<(Token, u32)>,
    at: usize,
    module: Module,
    /// The registers that the current instruction reads and writes.
    reads: Vec<u32>,
    writes: Vec<u32>,
    source: (u32, u32),
}

/// The names that are known in the current function.
#[derive(Default)]
struct Names {
    function: Function,
    registers: HashMap<String, u32>,
    /// Registers that were declared like `%r<9>`: the name's prefix, and the first register.
    ranges: HashMap<String, u32>,
    params: HashMap<String, Span>,
    shared: HashMap<String, u32>,
    local: HashMap<String, u32>,
    labels: HashMap<String, usize>,
    /// Branches whose labels come later.
    open: Vec<(usize, String)>,
}

/// A variable's declaration: its name, its alignment and its size.
struct Declared {
    name: String,
    align: usize,
    element: usize,
    bytes: usize,
}

impl Module {
    /// Returns the number of a kernel's parameters.
    pub fn parameters(&self, kernel: &str) -> Option<usize> {
        Some(self.functions[*self.by_name.get(kernel)?].params.len())
    }

    /// Returns the address and size of a variable.
    pub fn variable(&self, name: &str) -> Option<(u64, usize)> {
        self.globals.get(name).copied()
    }

    /// Returns the first eight bytes of a variable.
    pub fn constant(&self, name: &str) -> Option<u64> {
        let (at, _) = self.globals.get(name)?;
        let words = self.memory.iter().find(|words| words.as_ptr().addr() as u64 == *at)?;
        Some(words[0].load(Relaxed))
    }

    /// Reads a program.
    ///
    /// # Errors
    /// If the program contains something unsupported. The error names the construct and its line.
    pub fn read(text: &str) -> Result<Module, Refused> {
        // Both name the block's own shared memory.
        let text = text.replace(".shared::cta", ".shared");
        let tokens = Lexer { text: text.chars().peekable(), line: 1 }.collect();
        let module = Module {
            functions: Vec::new(),
            by_name: HashMap::new(),
            globals: HashMap::new(),
            memory: Vec::new(),
            shared_bytes: 0,
            instructions: 0,
        };
        let mut parser = Parser { tokens, at: 0, module, reads: Vec::new(), writes: Vec::new(), source: (0, 0) };
        let mut shared = HashMap::new();
        while parser.at < parser.tokens.len() {
            parser.item(&mut shared).map_err(|why| {
                let line = parser.tokens.get(parser.at.min(parser.tokens.len() - 1)).map_or(0, |token| token.1);
                format!("line {line}: {why}")
            })?;
        }
        parser.module.lay_out();
        Ok(parser.module)
    }

    /// Gives the time model the stall counts of the program's machine code, added up by PTX line.
    pub fn calibrate(&mut self, mut stall_counts: HashMap<u32, u32>) {
        let mut code: Vec<_> = self.functions.iter_mut().flat_map(|function| &mut function.code).collect();
        code.sort_by_key(|instruction| instruction.line);
        // The code of a declaration or a label belongs to the next instruction.
        let mut from = 0;
        for instruction in code {
            instruction.stall_count =
                Some((from..=instruction.line).filter_map(|line| stall_counts.remove(&line)).sum());
            from = instruction.line;
        }
    }

    /// Numbers the instructions, and finds out which results are used.
    fn lay_out(&mut self) {
        let mut position = 0;
        for function in &mut self.functions {
            let mut is_read = vec![false; function.registers];
            function.code.iter().flat_map(|of| &of.reads).for_each(|register| is_read[*register as usize] = true);
            for instruction in &mut function.code {
                instruction.is_used = instruction.writes.iter().any(|register| is_read[*register as usize]);
                (instruction.number, instruction.position) = (self.instructions as u32, position);
                self.instructions += 1;
                position += instruction.issues;
            }
        }
    }
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.get(self.at).map_or(&Token::Mark('\0'), |(token, _)| token)
    }

    fn line(&self) -> u32 {
        self.tokens.get(self.at).map_or(0, |(_, line)| *line)
    }

    fn is(&mut self, mark: char) -> bool {
        let is = *self.peek() == Token::Mark(mark);
        self.at += usize::from(is);
        is
    }

    fn expect(&mut self, mark: char) -> Result<(), Refused> {
        if self.is(mark) { Ok(()) } else { Err(format!("`{mark}` is missing before {:?}", self.peek())) }
    }

    fn word(&mut self) -> Result<String, Refused> {
        match self.peek().clone() {
            Token::Word(word) => {
                self.at += 1;
                Ok(word)
            }
            other => Err(format!("a word is missing before {other:?}")),
        }
    }

    fn number(&mut self) -> Result<u64, Refused> {
        let negative = self.is('-');
        let word = self.word()?;
        let value = number(&word).ok_or_else(|| format!("`{word}` is no number"))?;
        Ok(if negative { value.wrapping_neg() } else { value })
    }

    /// Skips the rest of the current line.
    fn skip_line(&mut self) {
        let line = self.tokens[self.at - 1].1;
        while self.tokens.get(self.at).is_some_and(|token| token.1 == line) {
            self.at += 1;
        }
    }

    fn until(&mut self, mark: char) {
        while self.at < self.tokens.len() && !self.is(mark) {
            self.at += 1;
        }
    }

    fn item(&mut self, shared: &mut HashMap<String, u32>) -> Result<(), Refused> {
        let word = self.word()?;
        match &*word {
            ".version" | ".address_size" => drop(self.word()?),
            ".target" => {
                self.word()?;
                while self.is(',') {
                    self.word()?;
                }
            }
            ".visible" | ".weak" | ".extern" => {}
            ".global" | ".const" => self.global()?,
            ".shared" => {
                let declared = self.declared()?;
                let at = self.module.shared_bytes.next_multiple_of(declared.align);
                self.module.shared_bytes = at + declared.bytes;
                shared.insert(declared.name, at as u32);
                self.expect(';')?;
            }
            ".func" | ".entry" => self.function(shared)?,
            ".file" => self.skip_line(),
            // Debug information.
            ".section" => self.until('}'),
            _ => return Err(format!("`{word}` is not known outside of functions")),
        }
        Ok(())
    }

    /// Reads `.align 8 .b8 name[24]`.
    fn declared(&mut self) -> Result<Declared, Refused> {
        let (mut align, mut element) = (0, 0);
        let name = loop {
            let word = self.word()?;
            match &*word {
                ".align" => align = self.number()? as usize,
                // A hint that a kernel's parameter is an address.
                ".ptr" => {}
                _ if word.starts_with('.') => element = Type::read(&word[1..])?.bytes(),
                _ => break word,
            }
        };
        let mut count = 1;
        while self.is('[') {
            count *= self.number()? as usize;
            self.expect(']')?;
        }
        Ok(Declared { name, align: align.max(element).max(1), element, bytes: element * count })
    }

    fn global(&mut self) -> Result<(), Refused> {
        let declared = self.declared()?;
        let mut bytes = vec![0u8; declared.bytes.next_multiple_of(16)];
        if self.is('=') {
            let is_list = self.is('{');
            let mut at = 0;
            while !matches!(self.peek(), Token::Mark(';' | '}')) {
                let value = self.number()?;
                bytes[at..at + declared.element].copy_from_slice(&value.to_le_bytes()[..declared.element]);
                at += declared.element;
                self.is(',');
            }
            if is_list {
                self.expect('}')?;
            }
        }
        self.expect(';')?;
        let word = |word: &[u8]| AtomicU64::new(u64::from_le_bytes(word.try_into().expect("eight bytes")));
        let words: Box<[AtomicU64]> = bytes.chunks(8).map(word).collect();
        self.module.globals.insert(declared.name, (words.as_ptr().expose_provenance() as u64, declared.bytes));
        self.module.memory.push(words);
        Ok(())
    }

    /// Reads the parenthesized parameters and adds them to the function's own.
    fn params(&mut self, scope: &mut Names) -> Result<Vec<Span>, Refused> {
        let mut all = Vec::new();
        while !self.is(')') {
            let word = self.word()?;
            if word != ".param" {
                return Err(format!("`{word}` is no parameter"));
            }
            let declared = self.declared()?;
            all.push(scope.param(&declared));
            self.is(',');
        }
        Ok(all)
    }

    fn function(&mut self, shared: &mut HashMap<String, u32>) -> Result<(), Refused> {
        let mut scope = Names { shared: shared.clone(), ..Names::default() };
        if self.is('(') {
            scope.function.result = self.params(&mut scope)?.first().copied();
        }
        let name = self.word()?;
        if self.is('(') {
            scope.function.params = self.params(&mut scope)?;
        }
        let index = match self.module.by_name.get(&name) {
            Some(index) => *index,
            None => {
                self.module.functions.push(Function::default());
                self.module.by_name.insert(name.clone(), self.module.functions.len() - 1);
                self.module.functions.len() - 1
            }
        };
        scope.function.name = name;
        // Skip a kernel's launch directives, and attributes that declare that a function never does something.
        while !matches!(self.peek(), Token::Mark('{' | ';')) {
            self.at += 1;
        }
        if self.is(';') {
            return Ok(());
        }
        self.expect('{')?;
        let mut depth = 1;
        while depth > 0 {
            depth += usize::from(self.is('{'));
            match self.peek() {
                Token::Mark('}') => {
                    self.at += 1;
                    depth -= 1;
                }
                Token::Mark('{') => {}
                _ => self.statement(&mut scope)?,
            }
        }
        for (at, label) in std::mem::take(&mut scope.open) {
            let to = *scope.labels.get(&label).ok_or_else(|| format!("there is no label `{label}`"))?;
            scope.function.code[at].op = Op::Branch(to);
        }
        self.push(&mut scope, 0, None, Op::Return);
        self.module.functions[index] = scope.function;
        Ok(())
    }

    fn statement(&mut self, scope: &mut Names) -> Result<(), Refused> {
        let line = self.line();
        let mut guard = None;
        if self.is('@') {
            let when = !self.is('!');
            let name = self.word()?;
            guard = Some((scope.register(&name)?, when));
            self.reads.extend(guard.map(|(register, _)| register));
        }
        let word = self.word()?;
        if word == ".loc" {
            self.number()?;
            let line = self.number()? as u32;
            let from = self.at;
            self.skip_line();
            let mut rest = self.tokens[from..self.at].iter();
            rest.find(|(token, _)| *token == Token::Word("inlined_at".into()));
            let caller = rest.nth(1).map(|(token, _)| if let Token::Word(line) = token { number(line) } else { None });
            self.source = (line, caller.flatten().unwrap_or(0) as u32);
            return Ok(());
        }
        if self.is(':') {
            if *self.peek() == Token::Word(".callprototype".into()) {
                self.until(';');
            }
            scope.labels.insert(word, scope.function.code.len());
            return Ok(());
        }
        match &*word {
            ".reg" => return self.registers(scope),
            ".pragma" => {}
            ".param" => {
                let declared = self.declared()?;
                scope.param(&declared);
            }
            ".local" => {
                let declared = self.declared()?;
                let at = scope.function.local_bytes.next_multiple_of(declared.align.max(16));
                scope.function.local_bytes = at + declared.bytes;
                scope.local.insert(declared.name, at as u32);
            }
            ".shared" => {
                let declared = self.declared()?;
                let at = self.module.shared_bytes.next_multiple_of(declared.align);
                self.module.shared_bytes = at + declared.bytes;
                scope.shared.insert(declared.name, at as u32);
            }
            _ => {
                let op = self.instruction(scope, &word).map_err(|why| format!("`{word}`: {why}"))?;
                self.push(scope, line, guard, op);
            }
        }
        self.expect(';')
    }

    fn push(&mut self, scope: &mut Names, line: u32, guard: Option<(u32, bool)>, op: Op) {
        let (reads, writes) = (std::mem::take(&mut self.reads).into(), std::mem::take(&mut self.writes).into());
        let (source, issues) = (self.source, model::issues(&op) as u32);
        let instruction = Instruction {
            guard,
            op,
            line,
            source,
            reads,
            writes,
            is_used: false,
            number: 0,
            issues,
            position: 0,
            stall_count: None,
        };
        scope.function.code.push(instruction);
    }

    fn registers(&mut self, scope: &mut Names) -> Result<(), Refused> {
        let ty = self.word()?;
        let slots = if ty == ".b128" { 2 } else { 1 };
        loop {
            let name = self.word()?;
            let first = scope.function.registers as u32;
            if self.is('<') {
                let count = self.number()? as usize;
                self.expect('>')?;
                scope.function.registers += count * slots;
                scope.ranges.insert(name, first);
            } else {
                scope.function.registers += slots;
                scope.registers.insert(name, first);
            }
            if !self.is(',') {
                return self.expect(';');
            }
        }
    }
}

/// The destination of unwanted results.
pub const NOWHERE: u32 = u32::MAX;

impl Names {
    fn register(&self, name: &str) -> Result<u32, Refused> {
        if let Some(register) = self.registers.get(name) {
            return Ok(*register);
        }
        let digits = name.len() - name.trim_end_matches(|c: char| c.is_ascii_digit()).len();
        let (range, number) = name.split_at(name.len() - digits);
        let first = self.ranges.get(range).ok_or_else(|| format!("`{name}` is not known"))?;
        Ok(first + number.parse::<u32>().map_err(|_| format!("`{name}` is no register"))?)
    }

    /// Allocates a parameter. It replaces an earlier one of the same name.
    fn param(&mut self, declared: &Declared) -> Span {
        if let Some(span) = self.params.get_mut(&declared.name).filter(|span| span.1 as usize >= declared.bytes) {
            span.1 = declared.bytes as u32;
            return *span;
        }
        let at = self.function.param_bytes.next_multiple_of(declared.align.max(8));
        self.function.param_bytes = at + declared.bytes.next_multiple_of(8);
        let span = (at as u32, declared.bytes as u32);
        self.params.insert(declared.name.clone(), span);
        span
    }
}

/// Reads a number: decimal, hexadecimal, or the bits of a float.
fn number(word: &str) -> Option<u64> {
    if let Some(bits) = word.strip_prefix("0x").or(word.strip_prefix("0f")).or(word.strip_prefix("0d")) {
        return u64::from_str_radix(bits.trim_end_matches('U'), 16).ok();
    }
    word.trim_end_matches('U').parse().ok()
}

impl Type {
    pub fn read(name: &str) -> Result<Type, Refused> {
        let (kind, bits) = match name {
            "pred" => return Ok(Type { kind: Kind::Bits, bits: 1 }),
            _ => name.split_at_checked(1).ok_or("it has no type")?,
        };
        let kind = match kind {
            "u" => Kind::Unsigned,
            "s" => Kind::Signed,
            "b" => Kind::Bits,
            "f" => Kind::Float,
            _ => return Err(format!("`{name}` is no type")),
        };
        let bits = bits.parse().ok().filter(|bits| [8, 16, 32, 64, 128].contains(bits));
        Ok(Type { kind, bits: bits.ok_or_else(|| format!("`{name}` is no type"))? })
    }
}
