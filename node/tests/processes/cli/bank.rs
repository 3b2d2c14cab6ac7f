// Translated from Python by `ringhold translate`. Edit the Python, and translate it again.
//@ translation 2
//@ cause overflow = OverflowError: the number does not fit into 64 bits
//@ cause decimal overflow = OverflowError: the decimal has too many digits, or is no finite number
//@ cause date out of range = OverflowError: date value out of range
//@ cause division by zero = ZeroDivisionError: division by zero
//@ cause index out of bounds = IndexError: index out of range

#[ringhold::shared]
#[allow(warnings, clippy::all)]
pub mod values {
    pub struct Entry {
        pub at: Timestamp,
        pub cents: i64,
    }
    pub enum IntOrRefused {
        Int { value: i64 },
        Refused { short_by: i64 },
    }
    pub struct Refused {
        pub short_by: i64,
    }
}

/// A balance, with its latest changes.
#[ringhold::actor(key = Text<16>)]
#[allow(warnings, clippy::all)]
pub mod account {
    use super::values::*;

    pub struct State {
        pub balance: i64,
        pub recent: Ring<Entry, 4>,
    }

    pub enum Message {
        Deposit { cents: i64 },
        Pay { to: Text<16>, cents: i64, delay: Option<Duration> },
    }

    pub enum Reply {
        Int { value: i64 },
        Refused { short_by: i64 },
    }

    //@ line 23
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            //@ line 30
            Message::Deposit { cents: cents } => {
                let t1: i64 = run_deposit(state, ctx, cents);
                ctx.reply(Reply::Int { value: t1 });
            }
            //@ line 34
            Message::Pay { to: to, cents: cents, delay: delay } => {
                let t1: IntOrRefused = run_pay(state, ctx, to, cents, delay);
                match t1 {
                    IntOrRefused::Int { value: t2 } => {
                        ctx.reply(Reply::Int { value: t2 });
                    }
                    IntOrRefused::Refused { short_by: t3 } => {
                        let t4: Refused = Refused { short_by: t3 };
                        ctx.reply(Reply::Refused { short_by: t4.short_by });
                    }
                }
            }
        }
    }

    //@ line 30 of bank.py: def deposit(self, cents: int) -> int:
    fn run_deposit(state: &mut State, ctx: &mut Context, mut cents: i64) -> i64 {
        //@ line 31 of bank.py: assert cents > 0, "a deposit is positive"
        assert!(cents > 0i64, "AssertionError: a deposit is positive");
        //@ line 32 of bank.py: return self._book(cents)
        let t1: i64 = run_book(state, ctx, cents);
        return t1;
    }

    //@ line 42 of bank.py: def _book(self, cents: int) -> int:
    fn run_book(state: &mut State, ctx: &mut Context, mut cents: i64) -> i64 {
        //@ line 43 of bank.py: self.balance += cents
        let t1: i64 = state.balance.strict_add(cents);
        state.balance = t1;
        //@ line 44 of bank.py: self.recent.append(Entry(self.now, cents))
        let t2: Entry = Entry { at: ctx.time(), cents: cents };
        state.recent.push(t2);
        //@ line 45 of bank.py: return self.balance
        return state.balance;
    }

    //@ line 34 of bank.py: def pay(self, to: Name, cents: int, delay: timedelta | None = None) -> int | Refused:
    fn run_pay(state: &mut State, ctx: &mut Context, mut to: Text<16>, mut cents: i64, mut delay: Option<Duration>) -> IntOrRefused {
        //@ line 35 of bank.py: if cents <= 0:
        if (cents <= 0i64) {
            //@ line 36 of bank.py: raise ValueError("a payment is positive")
            panic!("ValueError: a payment is positive");
        }
        //@ line 37 of bank.py: if cents > self.balance:
        if (cents > state.balance) {
            //@ line 38 of bank.py: return Refused(short_by=cents - self.balance)
            let t1: i64 = cents.strict_sub(state.balance);
            let t2: Refused = Refused { short_by: t1 };
            return IntOrRefused::Refused { short_by: t2.short_by };
        }
        //@ line 39 of bank.py: self.tell(Account, to, after=delay).deposit(cents)
        assert!(!to.is_empty(), "ValueError: a key cannot be empty");
        match delay {
            Some(t3) => {
                ctx.send_after(t3.as_micros().max(0) as u64, id(to), Message::Deposit { cents: cents });
            }
            None => {
                ctx.send(id(to), Message::Deposit { cents: cents });
            }
        }
        //@ line 40 of bank.py: return self._book(-cents)
        let t4: i64 = 0i64.strict_sub(cents);
        let t5: i64 = run_book(state, ctx, t4);
        return IntOrRefused::Int { value: t5 };
    }
}
