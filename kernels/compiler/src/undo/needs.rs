//! Finds the writes to the state, and the other effects, that a fault may follow.
//!
//! The analysis walks the handler backwards, into each call, with one fact: whether a fault can still come. Each method takes that
//! fact for the moment after its node, and returns it for the moment before.

use std::collections::{BTreeMap, BTreeSet};

use super::Marks;
use super::hoists::Hoists;
use super::origins::{Origin, Origins, Path, References, can_write};
use crate::faults;
use crate::ir::{Arm, Block, Expr, ExprKind, Module, ParamKind, Pass, Place, Projection};
use crate::walk::{self, Part};

pub struct Needs<'a> {
    module: &'a Module,
    hoists: &'a Hoists,
    /// The kept parts, which need no journal.
    kept: &'a [Path],
    /// By the function, its arguments, and whether a fault may follow.
    called: BTreeMap<(usize, Vec<Origins>, bool), Summary>,
    /// The parts of the state that are written before a fault.
    pub written: BTreeSet<Path>,
    /// Whether a fault may follow a send, a reply or another effect on the outbox.
    pub undoes_effects: bool,
    pub marks: Marks,
}

/// The result of analysing one call.
#[derive(Clone, Default)]
struct Summary {
    /// A fault may come in it, or after it.
    may_fault: bool,
    /// It adds to the journal.
    journals: bool,
    /// The hoisted places that its callers must save before their loops.
    hoists: BTreeSet<usize>,
}

/// A call that is being analysed.
struct Frame<'a> {
    references: References<'a>,
    after_return: bool,
    loops: Vec<Exits>,
    summary: Summary,
}

/// Whether a fault may follow each exit from a loop's body.
struct Exits {
    label: u32,
    after_break: bool,
    after_continue: bool,
}

impl<'a> Needs<'a> {
    pub fn new(module: &'a Module, hoists: &'a Hoists, kept: &'a [Path]) -> Needs<'a> {
        let (called, written, marks) = Default::default();
        Needs { module, hoists, kept, called, written, undoes_effects: false, marks }
    }

    /// Analyses a function whose `&mut` parameters point to `origin`.
    pub fn of_function(&mut self, id: usize, origin: &Origin, after: bool) {
        let (module, function) = (self.module, &self.module.functions[id]);
        let arguments = function.params.iter().map(|param| {
            let is_exclusive = param.kind == ParamKind::Plain && param.pass == Pass::RefMut;
            let writes = is_exclusive || can_write(module, &function.locals[param.local.0].ty);
            writes.then(|| origin.clone()).into_iter().collect()
        });
        self.call(id, arguments.collect(), after);
    }

    fn call(&mut self, id: usize, arguments: Vec<Origins>, after: bool) -> Summary {
        let function = &self.module.functions[id];
        if arguments.iter().all(Origins::is_empty) || !(after || function.can_fault) {
            let may_fault = after || function.can_fault;
            self.undoes_effects |= may_fault && function.params.iter().any(|param| param.kind == ParamKind::Context);
            return Summary { may_fault, ..Summary::default() };
        }
        let key = (id, arguments, after);
        if let Some(summary) = self.called.get(&key) {
            return summary.clone();
        }
        let references = References::new(self.module, self.hoists, function, &key.1);
        let mut frame = Frame { references, after_return: after, loops: Vec::new(), summary: Summary::default() };
        let may_fault = self.part(&mut frame, Part::Block(&function.body), after);
        let (own, hoists): (BTreeSet<_>, _) =
            frame.summary.hoists.iter().partition(|hoist| self.hoists.all[**hoist].function == id);
        let summary = Summary { may_fault, journals: frame.summary.journals || !own.is_empty(), hoists };
        self.marks.hoists.extend(own);
        if summary.journals {
            self.marks.twins.insert(id);
        }
        self.called.insert(key, summary.clone());
        summary
    }

    fn part(&mut self, frame: &mut Frame<'a>, part: Part<'_>, after: bool) -> bool {
        match part {
            Part::Expr(expr) => self.expr(frame, expr, after),
            Part::Block(_) => self.parts(frame, &part.parts(), after),
            Part::Place(place, _) => place.projections.iter().rfold(after, |after, projection| match projection {
                Projection::Index { index, length, inside, .. } => {
                    let is_checked = !inside && faults::known_index(index, *length).is_none();
                    self.expr(frame, index, after || is_checked)
                }
                Projection::Field { .. } => after,
            }),
        }
    }

    fn parts(&mut self, frame: &mut Frame<'a>, parts: &[Part<'_>], after: bool) -> bool {
        parts.iter().rfold(after, |after, part| self.part(frame, *part, after))
    }

    fn expr(&mut self, frame: &mut Frame<'a>, expr: &Expr, after: bool) -> bool {
        let parts = walk::parts(expr);
        let exits = |label: &u32| frame.loops.iter().rfind(|exits| exits.label == *label).expect("labels are resolved");
        // The parts that always run first, and the fact for the moment after them.
        let (first, after) = match &expr.kind {
            ExprKind::Return(_) => (&parts[..], frame.after_return),
            ExprKind::Break { label, .. } => (&parts[..], exits(label).after_break),
            ExprKind::Continue { label } => (&parts[..], exits(label).after_continue),
            ExprKind::And(..) | ExprKind::Or(..) => (&parts[..1], self.part(frame, parts[1], after) | after),
            ExprKind::If { .. } => {
                (&parts[..1], self.part(frame, parts[1], after) | self.parts(frame, &parts[2..], after))
            }
            ExprKind::Match { arms, .. } => (&parts[..1], self.arms(frame, arms, after)),
            ExprKind::Loop { label, body } => (&parts[..0], self.repeated(frame, *label, None, body, after)),
            ExprKind::While { label, condition, body } => {
                (&parts[..0], self.repeated(frame, *label, Some(&[Part::Expr(condition)]), body, after))
            }
            ExprKind::For { label, body, .. } => (&parts[..2], self.repeated(frame, *label, Some(&[]), body, after)),
            ExprKind::Threads(threads) => {
                (&parts[..2], self.repeated(frame, threads.label, Some(&[]), &threads.body, after))
            }
            ExprKind::Call { function, arguments } => {
                let arguments = arguments.iter().map(|argument| frame.references.of_argument(argument)).collect();
                let summary = self.call(*function, arguments, after);
                if summary.journals {
                    self.marks.calls.insert(expr);
                    frame.summary.journals = true;
                }
                frame.summary.hoists.extend(summary.hoists);
                (&parts[..], summary.may_fault)
            }
            ExprKind::Assign(place, _) | ExprKind::AssignOp(_, place, _) | ExprKind::TakeAsker(place) if after => {
                self.write(frame, place);
                (&parts[..], true)
            }
            ExprKind::CtxSend { .. }
            | ExprKind::CtxSendAfter { .. }
            | ExprKind::CtxForward { .. }
            | ExprKind::CtxAnswer { .. }
            | ExprKind::CtxReply(_)
            | ExprKind::CtxEmit(_)
            | ExprKind::CtxAsker
            | ExprKind::CtxTimer
                if after =>
            {
                self.undoes_effects = true;
                (&parts[..], true)
            }
            _ => (&parts[..], after || faults::checks_operands(expr)),
        };
        self.parts(frame, first, after)
    }

    fn arms(&mut self, frame: &mut Frame<'a>, arms: &[Arm], after: bool) -> bool {
        arms.iter().rfold(false, |later_arms, arm| {
            let behind_guard = self.expr(frame, &arm.body, after) | later_arms;
            let Some(guard) = &arm.guard else { return behind_guard };
            // It may be tried again, for the next alternative of its pattern.
            let again = behind_guard || self.expr(frame, guard, false);
            self.expr(frame, guard, again) | behind_guard
        })
    }

    /// Analyses a loop. `test` runs before each iteration, if the loop can end there.
    fn repeated(
        &mut self,
        frame: &mut Frame<'a>,
        label: u32,
        test: Option<&[Part<'_>]>,
        body: &Block,
        after: bool,
    ) -> bool {
        let mut at_head = test.is_some() && after;
        loop {
            frame.loops.push(Exits { label, after_break: after, after_continue: at_head });
            let mut before = self.part(frame, Part::Block(body), at_head);
            if let Some(test) = test {
                before = self.parts(frame, test, before || after);
            }
            frame.loops.pop();
            if at_head || !before {
                return before;
            }
            // The next iteration may fault.
            at_head = true;
        }
    }

    /// Notes a write that a fault may follow.
    fn write(&mut self, frame: &mut Frame<'a>, place: &Place) {
        for Origin { path, hoist, .. } in frame.references.of_place(place) {
            match hoist {
                _ if self.kept.iter().any(|kept| path.starts_with(kept)) => {}
                Some(hoist) => _ = frame.summary.hoists.insert(hoist),
                None => {
                    self.marks.writes.insert(place);
                    frame.summary.journals = true;
                }
            }
            self.written.insert(path);
        }
    }
}
