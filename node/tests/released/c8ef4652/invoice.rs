// Translated from Python by `ringhold translate`. Edit the Python, and translate it again.
//@ cause overflow = OverflowError: the number does not fit into 64 bits
//@ cause division by zero = ZeroDivisionError: division by zero
//@ cause index out of bounds = IndexError: index out of range

#[ringhold::shared]
#[allow(warnings, clippy::all)]
pub mod values {
    pub struct Paid {
        pub amount: Text<40>,
        pub day: Timestamp,
    }
    pub struct Py_Decimal {
        pub is_negative: bool,
        pub digits: [u8; 80],
        pub count: i64,
        pub exponent: i64,
    }
    pub fn py_decimal_accumulate(number: &mut Py_Decimal, other: &Py_Decimal, factor: i64, shift: i64) {
        let mut carry = 0i64;
        let mut at = shift;
        while at < other.count + shift || carry != 0 {
            let sum = number.digits[at] as i64 + factor * other.digits[at - shift] as i64 + carry;
            number.digits[at] = sum.rem_euclid(10) as u8;
            carry = sum.div_euclid(10);
            at += 1;
        }
        number.count = number.count.max(at);
        while number.count > 0 && number.digits[number.count - 1] == 0 {
            number.count -= 1;
        }
    }
    pub fn py_decimal_add(left: Text<40>, right: Text<40>, subtracts: bool) -> Option<Text<40>> {
        py_decimal_store(py_decimal_sum(left, right, subtracts)?)
    }
    pub fn py_decimal_covers(number: &Py_Decimal, other: &Py_Decimal, shift: i64) -> bool {
        if number.count != other.count + shift {
            return number.count > other.count + shift;
        }
        for at in (0..other.count).rev() {
            if number.digits[at + shift] != other.digits[at] {
                return number.digits[at + shift] > other.digits[at];
            }
        }
        true
    }
    pub fn py_decimal_digits_40(number: &Py_Decimal, top: i64, group: u8) -> Option<Text<40>> {
        let mut bytes = [0u8; 40];
        let mut length = 0i64;
        for power in (number.exponent.min(0)..top + 1).rev() {
            if length + 2 > 40 {
                return None;
            }
            if power == -1 || (group != 0 && power >= 0 && power < top && power % 3 == 2) {
                bytes[length] = if power == -1 { 46 } else { group };
                length += 1;
            }
            let at = power - number.exponent;
            bytes[length] = 48 + if at >= 0 && at < number.count { number.digits[at] } else { 0 };
            length += 1;
        }
        let mut made: Text<40> = "";
        let _ = made.set_bytes(bytes);
        Some(made)
    }
    pub fn py_decimal_load(text: Text<40>) -> Option<Py_Decimal> {
        let number = if text.is_empty() { py_decimal_zero(false, 0) } else { py_decimal_read_40(text) };
        if number.count < 0 { None } else { Some(number) }
    }
    pub fn py_decimal_of_int(whole: i64) -> Py_Decimal {
        let mut made = py_decimal_zero(whole < 0, 0);
        let mut rest = whole.unsigned_abs();
        while rest > 0 {
            made.digits[made.count] = (rest % 10) as u8;
            made.count += 1;
            rest /= 10;
        }
        made
    }
    pub fn py_decimal_read_40(text: Text<40>) -> Py_Decimal {
        let all = text.padded_bytes();
        let mut made = py_decimal_zero(false, 0);
        let mut has_digits = false;
        let mut has_point = false;
        let mut has_mark = false;
        let mut may_have_sign = true;
        let mut is_valid = true;
        let mut is_beyond = false;
        let mut power = 0i64;
        let mut power_sign = 1i64;
        let mut word = 0u64;
        for at in 0i64..text.len() as i64 {
            let byte = all[at];
            if byte == 95 {
                continue;
            }
            if byte >= 48 && byte <= 57 {
                has_digits = true;
                if has_mark {
                    power = (power * 10 + (byte - 48) as i64).min(100000000);
                } else {
                    made.exponent -= has_point as i64;
                    if (made.count > 0 || byte != 48) && made.count < 29 {
                        made.digits[made.count] = byte - 48;
                        made.count += 1;
                    }
                }
            } else if (byte == 43 || byte == 45) && may_have_sign {
                if has_mark { power_sign = 44 - byte as i64; } else { made.is_negative = byte == 45; }
            } else if byte == 46 && !has_point && !has_mark {
                has_point = true;
            } else if byte | 32 == 101 && has_digits && !has_mark {
                has_mark = true;
                has_digits = false;
                may_have_sign = true;
                continue;
            } else {
                is_valid = false;
                word = word << 8 | (byte | 32) as u64;
                is_beyond |= byte >= 128;
            }
            may_have_sign = false;
        }
        for at in 0..made.count / 2 {
            made.digits.swap(at, made.count - 1 - at);
        }
        made.exponent += power * power_sign;
        is_beyond |= matches!(word, 0x696e66 | 0x696e66696e697479 | 0x6e616e | 0x736e616e);
        if is_beyond || !is_valid || !has_digits {
            made.count = if is_beyond { -2 } else { -1 };
        } else if made.count > 28 || made.exponent.abs() > 99999 {
            made.count = -2;
        }
        made
    }
    pub fn py_decimal_rescale(number: Py_Decimal, exponent: i64, mode: u8) -> Option<Py_Decimal> {
        let dropped = exponent - number.exponent;
        let mut made = py_decimal_zero(number.is_negative, exponent);
        made.count = if number.count == 0 { 0 } else { (number.count - dropped).max(0) };
        if made.count > 78 {
            return None;
        }
        let mut rest = 0u8;
        for at in 0..number.count {
            if at >= dropped {
                made.digits[at - dropped] = number.digits[at];
            } else {
                rest |= if at == dropped - 1 { 2 * number.digits[at] } else { number.digits[at].min(1) };
            }
        }
        let is_raised = match mode {
            0 => rest + made.digits[0] % 2 > 10,
            1 => rest >= 10,
            2 => rest > 10,
            4 => false,
            _ => rest > 0 && (mode == 3 || (mode == 6) == number.is_negative),
        };
        if is_raised {
            let one = py_decimal_of_int(1);
            py_decimal_accumulate(&mut made, &one, 1, 0);
        }
        Some(made)
    }
    pub fn py_decimal_store(exact: Py_Decimal) -> Option<Text<40>> {
        let mut number = exact;
        while number.count > 28 {
            number = py_decimal_rescale(number, number.exponent + number.count - 28, 0)?;
        }
        if number.exponent.abs() > 99999 {
            return None;
        }
        let top = number.exponent + number.count.max(1) - 1;
        let is_plain = number.exponent <= 0 && top >= -6;
        number.exponent -= if is_plain { 0 } else { top };
        let mut made: Text<40> = if number.is_negative { "-" } else { "" };
        let _ = made.push_str(py_decimal_digits_40(&number, if is_plain { top.max(0) } else { 0 }, 0)?);
        if !is_plain {
            let mark: Text<2> = if top < 0 { "E-" } else { "E+" };
            let _ = made.push_str(mark) && made.push_str(py_digits_20(top.unsigned_abs(), 1, 0, 0));
        }
        Some(made)
    }
    pub fn py_decimal_sum(left: Text<40>, right: Text<40>, subtracts: bool) -> Option<Py_Decimal> {
        let a = py_decimal_load(left)?;
        let mut b = py_decimal_load(right)?;
        b.is_negative ^= subtracts;
        let mut high = if a.exponent < b.exponent { b } else { a };
        let mut low = if a.exponent < b.exponent { a } else { b };
        let floor = high.exponent + high.count - 32;
        if high.count > 0 && low.exponent + low.count <= floor {
            low = py_decimal_of_int(low.count.min(1) * if low.is_negative { -1 } else { 1 });
            low.exponent = floor;
        }
        high = py_decimal_rescale(high, low.exponent, 0)?;
        let is_larger = py_decimal_covers(&high, &low, 0);
        let mut sum = if is_larger { high } else { low };
        let smaller = if is_larger { low } else { high };
        py_decimal_accumulate(&mut sum, &smaller, if a.is_negative == b.is_negative { 1 } else { -1 }, 0);
        if sum.count == 0 {
            sum.is_negative = a.is_negative && b.is_negative;
        }
        Some(sum)
    }
    pub fn py_decimal_zero(is_negative: bool, exponent: i64) -> Py_Decimal {
        Py_Decimal { is_negative, digits: [0u8; 80], count: 0, exponent }
    }
    pub fn py_digits_20(number: u64, least: i64, places: i64, group: u8) -> Text<20> {
        let mut backwards = [0u8; 20];
        let mut rest = number;
        let mut length = 0i64;
        let mut digits = 0i64;
        while rest > 0 || digits < least {
            if digits > 0 && digits == places {
                backwards[length] = 46;
                length += 1;
            } else if group != 0 && digits > places && (digits - places) % 3 == 0 {
                backwards[length] = group;
                length += 1;
            }
            backwards[length] = 48 + (rest % 10) as u8;
            length += 1;
            digits += 1;
            rest /= 10;
        }
        let mut bytes = [0u8; 20];
        for at in 0..length {
            bytes[at] = backwards[length - 1 - at];
        }
        let mut made: Text<20> = "";
        let _ = made.set_bytes(bytes);
        made
    }
}

#[ringhold::actor(key = Text<8>)]
#[allow(warnings, clippy::all)]
pub mod invoice {
    use super::values::*;

    pub struct State {
        pub total: Text<40>,
        pub fee: Option<Text<40>>,
        pub due: Timestamp,
        pub tags: Map<Text<8>, bool, 4>,
        pub days: Ring<Timestamp, 4>,
        pub paid: Ring<(Timestamp, Text<40>), 4>,
    }

    pub enum Message {
        Pay { amount: Text<40>, day: Timestamp },
        PayLater { amount: Text<40>, day: Timestamp, delay: Duration },
        Replace { tags: Map<Text<8>, bool, 4>, days: Ring<Timestamp, 4>, paid: Ring<(Timestamp, Text<40>), 4> },
    }

    pub enum Reply {
        Nothing,
        Paid { amount: Text<40>, day: Timestamp },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        if state.fee.is_none() {
            state.fee = Some("0.30");
        }
        match message {
            Message::Pay { amount: amount, day: day } => {
                let t1: Paid = run_pay(state, ctx, amount, day);
                ctx.reply(Reply::Paid { amount: t1.amount, day: t1.day });
            }
            Message::PayLater { amount: amount, day: day, delay: delay } => {
                run_pay_later(state, ctx, amount, day, delay);
                ctx.reply(Reply::Nothing);
            }
            Message::Replace { tags: tags, days: days, paid: paid } => {
                run_replace(state, ctx, &tags, &days, &paid);
                ctx.reply(Reply::Nothing);
            }
        }
    }

    //@ line 16 of invoice.py: def pay(self, amount: decimal.Decimal, day: date) -> Paid:
    fn run_pay(state: &mut State, ctx: &mut Context, mut amount: Text<40>, mut day: Timestamp) -> Paid {
        assert!(py_decimal_load(amount).is_some(), "ValueError: an argument is no decimal of up to 28 digits");
        //@ line 17 of invoice.py: self.total += amount
        let t1: Text<40> = state.total;
        let t2: Text<40> = match py_decimal_add(t1, amount, false) { Some(inner) => inner, None => panic!("OverflowError: the decimal has too many digits, or is no finite number") };
        state.total = t2;
        //@ line 18 of invoice.py: self.due = day
        state.due = day;
        //@ line 19 of invoice.py: self.days.add(day)
        let mut t3: i64 = -1;
        let t5: Ring<Timestamp, 4> = state.days;
        for t4 in 0i64..(t5.len() as i64) {
            let t6: Timestamp = match state.days.get(t4) { Some(item) => *item, None => unreachable!() };
            if (t6 == day) { t3 = t4; break; }
        }
        assert!(t3 >= 0 || !state.days.is_full(), "OverflowError: the set is full, with 4 entries");
        match state.days.get_mut(t3) { Some(slot) => *slot = day, None => { state.days.push(day); } }
        //@ line 20 of invoice.py: self.paid[day] = amount
        let t7: Timestamp = day;
        let mut t8: i64 = -1;
        let t10: Ring<(Timestamp, Text<40>), 4> = state.paid;
        for t9 in 0i64..(t10.len() as i64) {
            let t11: Timestamp = match state.paid.get(t9) { Some(item) => item.0, None => unreachable!() };
            if (t11 == t7) { t8 = t9; break; }
        }
        assert!(t8 >= 0 || !state.paid.is_full(), "OverflowError: the dict is full, with 4 entries");
        match state.paid.get_mut(t8) { Some(slot) => *slot = (t7, amount), None => { state.paid.push((t7, amount)); } }
        //@ line 21 of invoice.py: self.emit(Paid(amount, day))
        let t12: Paid = Paid { amount: amount, day: day };
        ctx.emit(Reply::Paid { amount: t12.amount, day: t12.day });
        //@ line 22 of invoice.py: return Paid(self.total, day)
        return Paid { amount: state.total, day: day };
    }

    //@ line 23 of invoice.py: def pay_later(self, amount: decimal.Decimal, day: date, delay: timedelta) -> None:
    fn run_pay_later(state: &mut State, ctx: &mut Context, mut amount: Text<40>, mut day: Timestamp, mut delay: Duration) {
        assert!(py_decimal_load(amount).is_some(), "ValueError: an argument is no decimal of up to 28 digits");
        //@ line 24 of invoice.py: self.after(delay).pay(amount, day)
        let t1: Text<8> = ctx.key();
        ctx.send_after(delay.as_micros().max(0) as u64, id(t1), Message::Pay { amount: amount, day: day });
        //@ line 23 of invoice.py: def pay_later(self, amount: decimal.Decimal, day: date, delay: timedelta) -> None:
        return;
    }

    //@ line 25 of invoice.py: def replace(
    fn run_replace(state: &mut State, ctx: &mut Context, tags: &Map<Text<8>, bool, 4>, days: &Ring<Timestamp, 4>, paid: &Ring<(Timestamp, Text<40>), 4>) {
        let mut t15: Map<Text<8>, bool, 4>;
        let mut t16 = 0i64;
        let mut t17: Ring<Timestamp, 4>;
        let mut t18 = 0i64;
        let mut t19: Ring<(Timestamp, Text<40>), 4>;
        let mut t20 = 0i64;
        for t1 in (*paid).iter() {
            assert!(py_decimal_load(t1.1).is_some(), "ValueError: an argument is no decimal of up to 28 digits");
        }
        //@ line 31 of invoice.py: self.tags, self.days, self.paid = set(tags), set(days), dict(paid)
        let mut t2: Map<Text<8>, bool, 4> = Map::new();
        let t3: i64 = (*tags).len() as i64;
        for t4 in 0i64..t3 + 1 {
            assert!((*tags).len() as i64 == t3, "RuntimeError: the set grew during the loop");
            if t4 == t3 { break; }
            let t5: Text<8> = match (*tags).key_at(t4) { Some(item) => *item, None => unreachable!() };
            let t6: bool = t2.insert(t5, true);
            assert!(t6, "OverflowError: a set in a variable is full \u{28}the default size\u{29}: declare it as `Annotated\u{5b}set\u{5b}\u{2026}\u{5d}, 256\u{5d}`");
        }
        let mut t7: Ring<Timestamp, 4> = Ring::new();
        let t8: i64 = (*days).len() as i64;
        for t9 in 0i64..t8 + 1 {
            assert!((*days).len() as i64 == t8, "RuntimeError: the set grew during the loop");
            if t9 == t8 { break; }
            let t10: Timestamp = match (*days).get(t9) { Some(item) => *item, None => unreachable!() };
            let mut t11: i64 = -1;
            for t12 in 0i64..(t7.len() as i64) {
                let t13: Timestamp = match t7.get(t12) { Some(item) => *item, None => unreachable!() };
                if (t13 == t10) { t11 = t12; break; }
            }
            assert!(t11 >= 0 || !t7.is_full(), "OverflowError: a set in a variable is full \u{28}the default size\u{29}: declare it as `Annotated\u{5b}set\u{5b}\u{2026}\u{5d}, 256\u{5d}`");
            match t7.get_mut(t11) { Some(slot) => *slot = t10, None => { t7.push(t10); } }
        }
        let mut t14: Ring<(Timestamp, Text<40>), 4> = (*paid);
        t15 = t2;
        t16 = 0;
        t17 = t7;
        t18 = 0;
        t19 = t14;
        t20 = 0;
        let t21: Map<Text<8>, bool, 4> = t15;
        state.tags = t21;
        if true { t16 = 1; }
        else { t16 = 0; }
        let t22: Ring<Timestamp, 4> = t17;
        state.days = t22;
        if true { t18 = 1; }
        else { t18 = 0; }
        let t23: Ring<(Timestamp, Text<40>), 4> = t19;
        state.paid = t23;
        if true { t20 = 1; }
        else { t20 = 0; }
        //@ line 25 of invoice.py: def replace(
        return;
    }
}
