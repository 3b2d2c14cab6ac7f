//! Random loops over an actor's threads, as text. A body uses only the constructs that the macro allows.

use super::{Generator, Type, Variable};

/// The length of the arrays that such loops write. It exceeds the warp size, and is not a multiple of it.
const ITEMS: usize = 70;

/// The feature names of the reduction operators.
pub(super) const COMBINE: [&str; 6] = ["+=", "|=", "&=", "^=", "min", "max"];

impl Generator {
    /// Generates the fields of the state that only loops over threads use.
    pub(super) fn rows(&mut self) -> Vec<(String, Type)> {
        (0..3).map(|index| (format!("row{index}"), self.scalar())).collect()
    }

    pub(super) fn row_fields(&self) -> Vec<String> {
        self.rows.iter().map(|(name, ty)| format!("pub {name}: [{}; {ITEMS}]", self.name(ty))).collect()
    }

    /// Generates some sums, and a loop that adds to them and changes items of the state. If no such loop is possible,
    /// it generates something else.
    pub(super) fn threads_loop(&mut self, depth: usize) -> String {
        let is_state = |v: &&Variable| v.ty == Type::Struct(1) && v.reference && v.mutable;
        let state = self.scope.iter().find(is_state).map(|v| v.name.clone());
        let (Some(state), true) = (state, self.context && !self.pure && self.parallel.is_none()) else {
            return self.assignment(depth);
        };
        self.note("threads");
        let mut text = String::new();
        let sums: Vec<(String, Type, &str)> = (0..self.random.below(4)).map(|_| self.sum(&mut text)).collect();
        let int = self.int();
        // Occasionally run past the end, so that the message faults.
        let items = if self.random.chance(5) { ITEMS + 1 } else { 1 + self.random.below(ITEMS) };
        let from = self.random.below(3);
        let dots = *self.random.pick(&["..", "..="]);
        self.names += 1;
        // No later declaration reuses such a name, because the items below refer to it.
        let (counter, label) = (format!("t{}", self.names), format!("'t{}", self.names));

        let outside = self.scope.clone();
        let loops = std::mem::take(&mut self.loops);
        self.parallel = Some(label.clone());
        // Each thread gets a copy of the variables that it reads, so keep only a few small values.
        self.scope
            .retain(|v| v.name == state || (!v.reference && matches!(v.ty, Type::Int(_) | Type::Bool | Type::Id)));
        self.scope.iter_mut().for_each(|v| v.mutable = false);
        let keep = self.scope.len().saturating_sub(12);
        let mut at = 0;
        self.scope.retain(|v| {
            at += 1;
            at > keep || v.name == state
        });
        self.scope.push(Variable { name: counter.clone(), ty: Type::Int(int), mutable: false, reference: false });
        for (index, (row, ty)) in self.rows.clone().into_iter().enumerate() {
            // An iteration may read any item of the last row, but only its own item of the other rows, which are
            // written.
            let item = match index {
                2 => format!("{state}.{row}[({counter} as u32 * 7 + 5) % {ITEMS}]"),
                _ => format!("{state}.{row}[{counter}]"),
            };
            self.scope.push(Variable { name: item, ty, mutable: index < 2, reference: false });
        }
        let mut body: Vec<String> = (0..2 + self.random.below(3)).map(|_| self.statement(depth - 1)).collect();
        let (row, ty) = self.rows[self.random.below(2)].clone();
        body.push(format!("{state}.{row}[{counter}] = {};", self.expr(&ty, 2)));
        for (name, ty, by) in &sums {
            let term = self.expr(ty, 2);
            let combined = match *by {
                "min" | "max" => format!("{name} = {name}.{by}({term});"),
                "+=" if self.random.chance(80) => format!("{name} += {term} % 2;"),
                _ => format!("{name} {by} {term};"),
            };
            body.push(match self.random.chance(30) {
                true => format!("if {} {{ {combined} }}", self.expr(&Type::Bool, 1)),
                false => combined,
            });
        }
        self.parallel = None;
        self.loops = loops;
        self.scope = outside;
        let range = format!("{from}{int}{dots}{items}{int}");
        text.push_str(&format!("{label}: for {counter} in ctx.threads({range}) {{\n{}\n}}", body.join("\n")));
        for (name, ty, _) in sums {
            // Make the result visible in the state, whatever else the program does with it.
            let op = if matches!(ty, Type::Float(_)) { "=" } else { "^=" };
            text.push_str(&format!("\n{state}.of_{} {op} {name};", self.name(&ty)));
            self.scope.push(Variable { name, ty, mutable: true, reference: false });
        }
        text
    }

    /// Declares a local that the iterations reduce into. Floats are reduced only with operations that do not depend on
    /// the order.
    fn sum(&mut self, text: &mut String) -> (String, Type, &'static str) {
        let ty = self.scalar();
        let by = match ty {
            Type::Bool => *self.random.pick(&COMBINE[1..4]),
            Type::Float(_) => *self.random.pick(&COMBINE[4..]),
            _ => *self.random.pick(&COMBINE),
        };
        self.note(format!("threads {by}"));
        let (name, value) = (self.fresh(), self.expr(&ty, 1));
        text.push_str(&format!("let mut {name}: {} = {value};\n", self.name(&ty)));
        (name, ty, by)
    }
}
