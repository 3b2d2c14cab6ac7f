// Translated from Python by `ringhold translate`. Edit the Python, and translate it again.
//@ cause overflow = OverflowError: the number does not fit into 64 bits
//@ cause division by zero = ZeroDivisionError: division by zero
//@ cause index out of bounds = IndexError: index out of range
//@ required till.Name.label

#[ringhold::shared]
#[allow(warnings, clippy::all)]
pub mod values {
    pub struct DictFFC383E0 {
        pub limit: i64,
        pub open: bool,
    }
    pub enum IntOrText64 {
        Int { value: i64 },
        Text64 { value: Text<64> },
    }
}

#[ringhold::actor(key = u64)]
#[allow(warnings, clippy::all)]
pub mod till {
    use super::values::*;

    pub struct State {
        pub limit: Option<i64>,
        pub label: Option<IntOrText64>,
    }

    pub enum Message {
        Code,
        Name { label: IntOrText64 },
        Recent,
        Summary,
    }

    pub enum Reply {
        DictFFC383E0 { limit: i64, open: bool },
        ListIntUpTo64 { value: Ring<i64, 64> },
        Text256 { value: Text<256> },
        Text4 { value: Text<4> },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        if state.limit.is_none() {
            state.limit = Some(500i64);
        }
        match message {
            Message::Code => {
                let t1: Text<4> = run_code(state, ctx);
                ctx.reply(Reply::Text4 { value: t1 });
            }
            Message::Name { label: label } => {
                let t1: Text<256> = run_name(state, ctx, label);
                ctx.reply(Reply::Text256 { value: t1 });
            }
            Message::Recent => {
                let t1: Ring<i64, 64> = run_recent(state, ctx);
                ctx.reply(Reply::ListIntUpTo64 { value: t1 });
            }
            Message::Summary => {
                let t1: DictFFC383E0 = run_summary(state, ctx);
                ctx.reply(Reply::DictFFC383E0 { limit: t1.limit, open: t1.open });
            }
        }
    }

    //@ line 9 of till.py: def code(self) -> Annotated[str, 4]:
    fn run_code(state: &mut State, ctx: &mut Context) -> Text<4> {
        //@ line 10 of till.py: return "T-1"
        return "T-1";
    }

    //@ line 6 of till.py: def name(self, label: int | str) -> str:
    fn run_name(state: &mut State, ctx: &mut Context, mut label: IntOrText64) -> Text<256> {
        //@ line 7 of till.py: self.label = label
        let t3: Option<IntOrText64>;
        match label {
            IntOrText64::Int { value: t1 } => {
                t3 = Some(IntOrText64::Int { value: t1 });
            }
            IntOrText64::Text64 { value: t2 } => {
                t3 = Some(IntOrText64::Text64 { value: t2 });
            }
        }
        state.label = t3;
        //@ line 8 of till.py: return "named"
        return "named";
    }

    //@ line 11 of till.py: def recent(self) -> list[int]:
    fn run_recent(state: &mut State, ctx: &mut Context) -> Ring<i64, 64> {
        //@ line 12 of till.py: return [self.limit]
        let t1: i64 = (*match state.limit.as_ref() { Some(item) => item, None => unreachable!() });
        let mut t2: Ring<i64, 64> = Ring::new();
        assert!(!t2.is_full(), "OverflowError: the result of `recent` is full, with 64 entries \u{28}the default\u{29}: declare `Annotated\u{5b}list\u{5b}int\u{5d}, ringhold.AtMost\u{28}256\u{29}\u{5d}`");
        t2.push(t1);
        return t2;
    }

    //@ line 13 of till.py: def summary(self) -> dict:
    fn run_summary(state: &mut State, ctx: &mut Context) -> DictFFC383E0 {
        //@ line 14 of till.py: return {"limit": self.limit, "open": True}
        let t1: DictFFC383E0 = DictFFC383E0 { limit: (*match state.limit.as_ref() { Some(item) => item, None => unreachable!() }), open: true };
        return t1;
    }
}
