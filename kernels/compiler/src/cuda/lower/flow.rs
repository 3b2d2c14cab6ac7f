//! Branches and loops as C++.

use super::*;
use crate::cuda::patterns::Bind;

impl Lower<'_> {
    pub(super) fn branch(
        &mut self,
        condition: &Expr,
        then: &Block,
        otherwise: Option<&Expr>,
        ty: &Ty,
    ) -> Option<Value> {
        let condition = self.expr(condition)?;
        let (then_lines, then_value) = self.nested(|inner| inner.block(then));
        let (else_lines, else_value) = self.nested(|inner| match otherwise {
            Some(otherwise) => inner.expr(otherwise),
            None => Some(Value::unit()),
        });
        if let (Some(a), Some(b)) = (&then_value, &else_value)
            && has_value(ty)
            && is_quiet(&then_lines)
            && is_quiet(&else_lines)
        {
            let text = format!("({} ? {} : {})", condition.text, a.text, b.text);
            return Some(Value { text, stable: condition.stable && a.stable && b.stable });
        }
        let result = self.result(ty);
        let comes_back = then_value.is_some() || else_value.is_some();
        self.put(format!("if ({}) {{", condition.text));
        self.lines.extend(then_lines);
        self.give(&result, then_value);
        let is_empty = else_lines.is_empty() && (result.is_none() || else_value.is_none());
        if !is_empty {
            self.put("} else {");
            self.lines.extend(else_lines);
            self.give(&result, else_value);
        }
        self.put("}");
        comes_back.then(|| Value::stable(result.unwrap_or_default()))
    }

    /// Declares the variable that receives the branches' value.
    pub(super) fn result(&mut self, ty: &Ty) -> Option<String> {
        if !has_value(ty) {
            return None;
        }
        let name = format!("t{}", self.number());
        self.put(format!("{} {name};", self.ty(ty)));
        Some(name)
    }

    /// Assigns a branch's value to the result, indented one level deeper.
    pub(super) fn give(&mut self, result: &Option<String>, value: Option<Value>) {
        if let (Some(result), Some(value)) = (result, value) {
            self.put(format!("    {result} = {};", value.text));
        }
    }

    pub(super) fn select(&mut self, subject: &Expr, arms: &[Arm], ty: &Ty) -> Option<Value> {
        let value = match &subject.kind {
            // Rust matches on the place itself; nothing can change it before an arm is chosen.
            ExprKind::Place(place) => self.read(place)?,
            _ => {
                let value = self.expr(subject)?;
                self.hold(value, &subject.ty)
            }
        };
        let result = self.result(ty);
        let done = format!("matched_{}", self.number());
        let guarded = arms.iter().any(|arm| arm.guard.is_some());
        let mut comes_back = false;
        let mut jumps = false;
        let mut chain = String::new();
        for (position, arm) in arms.iter().enumerate() {
            let is_last = position + 1 == arms.len();
            let alternatives = patterns::alternatives(self.module, &arm.pattern, &value.text, &subject.ty);
            if guarded {
                let back = self.jumping_arm(arm, &alternatives, &result, &done, is_last, &mut jumps);
                comes_back |= back;
                continue;
            }
            // The last arm needs no test, because the front end has checked that the match is exhaustive.
            let condition = if is_last { None } else { either(&alternatives) };
            let (lines, body) = self.nested(|inner| {
                inner.bind(&alternatives);
                inner.mark(line(arm.body.span));
                inner.expr(&arm.body)
            });
            comes_back |= body.is_some();
            match &condition {
                Some(condition) => self.put(format!("{chain}if ({condition}) {{")),
                None => self.put(format!("{chain}{{")),
            }
            self.lines.extend(lines);
            self.give(&result, body);
            chain = "} else ".into();
            if condition.is_none() {
                break;
            }
        }
        if !guarded {
            self.put("}");
        }
        if jumps {
            self.put(format!("{done}:;"));
        }
        comes_back.then(|| Value::stable(result.unwrap_or_default()))
    }

    /// Writes an arm of a match that has guards. If the arm is taken, it jumps past the match.
    pub(super) fn jumping_arm(
        &mut self,
        arm: &Arm,
        alternatives: &[Alternative],
        result: &Option<String>,
        done: &str,
        is_last: bool,
        jumps: &mut bool,
    ) -> bool {
        let mut comes_back = false;
        let mut body = |inner: &mut Self| {
            inner.mark(line(arm.body.span));
            let value = inner.expr(&arm.body);
            if let Some(value) = value {
                comes_back = true;
                if let Some(result) = result {
                    inner.put(format!("{result} = {};", value.text));
                }
                if !is_last {
                    *jumps = true;
                    inner.put(format!("goto {done};"));
                }
            }
        };
        let opening = |condition: Option<String>| match condition {
            Some(condition) => format!("if ({condition}) {{"),
            None => "{".into(),
        };
        let Some(guard) = &arm.guard else {
            let condition = if is_last { None } else { either(alternatives) };
            let (lines, ()) = self.nested(|inner| {
                inner.bind(alternatives);
                body(inner);
            });
            self.put(opening(condition));
            self.lines.extend(lines);
            self.put("}");
            return comes_back;
        };
        if let [alternative] = alternatives {
            let (lines, ()) = self.nested(|inner| {
                inner.bind(alternatives);
                if let Some(holds) = inner.expr(guard) {
                    let (lines, ()) = inner.nested(&mut body);
                    inner.put(format!("if ({}) {{", holds.text));
                    inner.lines.extend(lines);
                    inner.put("}");
                }
            });
            self.put(opening(alternative.condition()));
            self.lines.extend(lines);
            self.put("}");
            return comes_back;
        }
        // Rust tries the guard on each alternative that matches.
        let (lines, ()) = self.nested(|inner| {
            let taken = format!("t{}", inner.number());
            inner.put(format!("bool {taken} = false;"));
            inner.declare_bound(&alternatives[0]);
            for alternative in alternatives {
                let (lines, holds) = inner.nested(|inner| {
                    inner.assign_bound(alternative);
                    inner.expr(guard)
                });
                let tests = alternative.condition().map(|tests| format!(" && {tests}")).unwrap_or_default();
                inner.put(format!("if (!{taken}{tests}) {{"));
                inner.lines.extend(lines);
                inner.give(&Some(taken.clone()), holds);
                inner.put("}");
            }
            let (lines, ()) = inner.nested(&mut body);
            inner.put(format!("if ({taken}) {{"));
            inner.lines.extend(lines);
            inner.put("}");
        });
        self.put("{");
        self.lines.extend(lines);
        self.put("}");
        comes_back
    }

    /// Binds the names of a pattern that has matched.
    pub(super) fn bind(&mut self, alternatives: &[Alternative]) {
        if let [alternative] = alternatives {
            for bind in &alternative.binds {
                let info = &self.function.locals[bind.local.0];
                if info.ty != Ty::Unit {
                    let is_written = info.mutable || self.heap.copies_local(info);
                    let ty = if is_written { self.ty(&info.ty) } else { names::constant(self.module, &info.ty) };
                    let (name, from) = (self.local(bind.local), self.bound(bind));
                    self.put(format!("{ty} {name} = {from};"));
                    self.own_buffers(bind.local);
                }
            }
            return;
        }
        if alternatives[0].binds.is_empty() {
            return;
        }
        self.declare_bound(&alternatives[0]);
        let mut chain = "";
        for (position, alternative) in alternatives.iter().enumerate() {
            let is_last = position + 1 == alternatives.len();
            match alternative.condition() {
                Some(condition) if !is_last => self.put(format!("{chain}if ({condition}) {{")),
                _ => self.put(format!("{chain}{{")),
            }
            let (lines, ()) = self.nested(|inner| inner.assign_bound(alternative));
            self.lines.extend(lines);
            chain = "} else ";
            if alternative.condition().is_none() {
                break;
            }
        }
        self.put("}");
    }

    pub(super) fn declare_bound(&mut self, alternative: &Alternative) {
        for bind in &alternative.binds {
            let ty = self.ty(&self.function.locals[bind.local.0].ty);
            let name = self.local(bind.local);
            self.put(format!("{ty} {name};"));
        }
    }

    pub(super) fn assign_bound(&mut self, alternative: &Alternative) {
        for bind in &alternative.binds {
            let (name, from) = (self.local(bind.local), self.bound(bind));
            self.put(format!("{name} = {from};"));
            self.own_buffers(bind.local);
        }
    }

    /// Returns the C++ that a name is bound to: a copy of the value, or a reference to it.
    fn bound(&self, bind: &Bind) -> String {
        match self.function.locals[bind.local.0].ty {
            Ty::Ref(..) if !bind.is_reference => format!("&{}", bind.from),
            _ => bind.from.clone(),
        }
    }

    // ---- Loops.

    pub(super) fn around<T>(
        &mut self,
        label: u32,
        result: Option<String>,
        inner: impl FnOnce(&mut Self) -> T,
    ) -> (T, EnclosingLoop) {
        let number = self.number();
        self.around.push(EnclosingLoop {
            label,
            number,
            breaks_from_inside: false,
            continues_from_inside: false,
            has_break: false,
            result,
        });
        let written = inner(self);
        let around = self.around.pop().expect("it was pushed above");
        (written, around)
    }

    pub(super) fn endless(&mut self, label: u32, body: &Block, whole: &Expr) -> Option<Value> {
        let result = self.result(&whole.ty);
        let ((lines, _), around) = self.around(label, result.clone(), |inner| inner.nested(|inner| inner.block(body)));
        self.put_loop("while (true) {", lines, &around, whole);
        around.has_break.then(|| Value::stable(result.unwrap_or_default()))
    }

    pub(super) fn while_loop(&mut self, label: u32, condition: &Expr, body: &Block, whole: &Expr) -> Option<Value> {
        // The condition is inside the C++ loop too, so a `break` in it must leave an outer loop by its label.
        let (((condition_lines, condition), (lines, _)), around) = self.around(label, None, |inner| {
            let condition = inner.nested(|inner| inner.expr(condition));
            (condition, inner.nested(|inner| inner.block(body)))
        });
        let Some(condition) = condition else {
            self.put("{");
            self.lines.extend(condition_lines);
            self.put("}");
            return None;
        };
        if is_quiet(&condition_lines) {
            self.put_loop(&format!("while ({}) {{", condition.text), lines, &around, whole);
        } else {
            let mut all = condition_lines;
            all.push(format!("{:w$}if (!({})) break;", "", condition.text, w = self.indent * 4 + 4));
            all.extend(lines);
            self.put_loop("while (true) {", all, &around, whole);
        }
        Some(Value::unit())
    }

    pub(super) fn for_loop(
        &mut self,
        label: u32,
        local: Local,
        bounds: [&Expr; 2],
        (inclusive, reversed): (bool, bool),
        body: &Block,
        whole: &Expr,
    ) -> Option<Value> {
        let bound_type = &bounds[0].ty;
        let ty = self.ty(bound_type);
        let values = self.exprs(bounds)?;
        let number = self.number();
        let (count, end) = (format!("i{number}"), format!("end{number}"));
        let first = &values[0].text;
        let one = match bound_type {
            Ty::Int(int) => names::int_literal(1, *int),
            _ => unreachable!("a range is of integers"),
        };
        let info = &self.function.locals[local.0];
        let constant = if info.mutable { "" } else { "const " };
        let name = self.local(local);
        let ((lines, _), around) = self.around(label, None, |inner| {
            inner.nested(|inner| {
                let now = if reversed && !inclusive { format!("rh::sub({count}, {one})") } else { count.clone() };
                inner.put(format!("{constant}{ty} {name} = {now};"));
                inner.block(body)
            })
        });
        // `first` is read before `end` is declared, as Rust evaluates it first; neither has effects.
        self.put(format!("const {ty} first{number} = {first};"));
        self.put(format!("const {ty} {end} = {};", values[1].text));
        let head = if reversed && inclusive {
            self.put(format!("bool more{number} = rh::le(first{number}, {end});"));
            format!(
                "for ({ty} {count} = {end}; more{number}; \
                 more{number} = rh::lt(first{number}, {count}), {count} = rh::sub({count}, {one})) {{"
            )
        } else if reversed {
            // The counter stays one ahead of the loop variable, so that it never has to go below the first number.
            format!("for ({ty} {count} = {end}; rh::lt(first{number}, {count}); {count} = rh::sub({count}, {one})) {{")
        } else if inclusive {
            // The last number may be the type's largest, so the count stops before it would wrap.
            self.put(format!("bool more{number} = rh::le(first{number}, {end});"));
            format!(
                "for ({ty} {count} = first{number}; more{number}; \
                 more{number} = rh::lt({count}, {end}), {count} = rh::add({count}, {one})) {{"
            )
        } else {
            format!("for ({ty} {count} = first{number}; rh::lt({count}, {end}); {count} = rh::add({count}, {one})) {{")
        };
        self.put_loop(&head, lines, &around, whole);
        Some(Value::unit())
    }

    /// Writes a loop, with labels where an inner loop leaves or repeats it.
    fn put_loop(&mut self, head: &str, lines: Vec<String>, around: &EnclosingLoop, whole: &Expr) {
        if self.heap.releases(whole) {
            self.put(format!("rh::u8* const mark{} = heap->top;", around.number));
            self.put(head);
            self.put(format!("    heap->release(mark{});", around.number));
        } else {
            self.put(head);
        }
        if around.continues_from_inside {
            self.put("    {");
            self.lines.extend(lines);
            self.put("    }");
            self.put(format!("    next_{}:;", around.number));
        } else {
            self.lines.extend(lines);
        }
        self.put("}");
        if around.breaks_from_inside {
            self.put(format!("done_{}:;", around.number));
        }
    }

    pub(super) fn leave(&mut self, label: u32, value: Option<Value>) {
        let (around, is_innermost) = self.find(label);
        around.has_break = true;
        around.breaks_from_inside |= !is_innermost;
        let (result, number) = (around.result.clone(), around.number);
        if let (Some(result), Some(value)) = (result, value) {
            self.put(format!("{result} = {};", value.text));
        }
        self.put(if is_innermost { "break;".into() } else { format!("goto done_{number};") });
    }

    pub(super) fn repeat_loop(&mut self, label: u32) {
        if self.inside.as_ref().is_some_and(|inside| inside.label == label) {
            return self.put("return 0;");
        }
        let (around, is_innermost) = self.find(label);
        around.continues_from_inside |= !is_innermost;
        let number = around.number;
        self.put(if is_innermost { "continue;".into() } else { format!("goto next_{number};") });
    }

    pub(super) fn find(&mut self, label: u32) -> (&mut EnclosingLoop, bool) {
        let position = self.around.iter().rposition(|around| around.label == label).expect("labels are resolved");
        let is_innermost = position + 1 == self.around.len();
        (&mut self.around[position], is_innermost)
    }
}

/// Returns the condition that any alternative matches, or `None` if one always does.
fn either(alternatives: &[Alternative]) -> Option<String> {
    let conditions: Option<Vec<_>> = alternatives.iter().map(Alternative::condition).collect();
    let conditions = conditions?;
    match &conditions[..] {
        [only] => Some(only.clone()),
        _ => Some(conditions.iter().map(|condition| format!("({condition})")).collect::<Vec<_>>().join(" || ")),
    }
}
