"""Runs the programs that `regex_programs` compiles."""

SOURCE = """
pub fn py_among_N(program: &[i32; N], instruction: i32, code: i32) -> bool {
    let list = program[instruction + 1 + (code >= 128) as i32];
    let mut low = 0i32;
    let mut high = program[list];
    while low < high {
        let middle = (low + high) / 2;
        if program[list + 1 + middle] <= code { low = middle + 1; } else { high = middle; }
    }
    low % 2 == 1
}

/// Returns the character that includes a byte, and its length. Outside the text it returns -1.
pub fn py_character_N(text: &Text<N>, offset: i32) -> (i32, i32) {
    let Some(mut first) = text.byte(offset) else { return (-1, 1); };
    let mut at = offset;
    while first >> 6 == 2 {
        at -= 1;
        first = text.byte(at).unwrap_or(0);
    }
    let width = ((!first).leading_zeros() as i32).max(1);
    let mut code = first as i32 & if width == 1 { 127 } else { 127 >> width };
    for next in 1..width {
        code = code << 6 | text.byte(at + next).unwrap_or(0) as i32 & 63;
    }
    (code, width)
}

/// Returns the offsets at which the first match and its groups begin and end, or -1. `None` means too deep a search.
/// The modes are `search`, `match`, `fullmatch`, and a search that skips an empty match at its start.
pub fn py_search_N_M(text: Text<N>, program: &[i32; M], from: i32, mode: u8) -> Option<[i32; 20]> {
    let length = text.len() as i32;
    let mut spans = [-1i32; 20];
    // A choice that has failed at an offset would fail there again, so each offset has a bit for each choice.
    @Text let mut tried = [0u64; N + 1];
    @String let mut tried: List<u64> = List::new();
    // An entry is an instruction and an offset to try, or a negative slot of `spans` and its former value.
    @Text let mut waiting = [(0i16, 0i16); 4 * N + 64];
    @String let mut waiting: List<(i16, i32)> = List::new();
    let mut depth = 0i32;
    let mut start = from;
    let mut at = from;
    let mut next = 0i32;
    loop {
        let (operation, first, second) = (program[next], program[next + 1], program[next + 2]);
        let (code, width) = py_character_N(&text, at);
        @Text if depth == 4 * N + 64 { return None; }
        @String if depth == waiting.len() as i32 { waiting.push((0, 0)); }
        let mut holds = true;
        match operation % 8 {
            0 => {
                holds = py_among_M(program, next, code);
                at += width;
            }
            1 => holds = py_among_M(program, next, code) != py_among_M(program, next, py_character_N(&text, at - 1).0),
            2 => {
                let bit = if operation / 8 < 64 { 1u64 << operation / 8 } else { 0 };
                @String while tried.len() as i32 <= at - from { tried.push(0); }
                holds = tried[at - from] & bit == 0;
                tried[at - from] |= bit;
                waiting[depth] = ((next + 3 * second) as i16, at as OFFSET);
                depth += holds as i32;
                next += 3 * first - 3;
            }
            3 => next += 3 * first - 3,
            4 => {
                waiting[depth] = (-1 - first as i16, spans[first] as OFFSET);
                depth += 1;
                spans[first] = at;
            }
            5 => holds = at == 0 || (first == 1 && matches!(text.byte(at - 1), Some(10))),
            6 => holds = at == length || (code == 10 && (first == 1 || (first == 2 && at + 1 == length))),
            _ => {
                if (mode != 2 || at == length) && (mode != 3 || at != from) {
                    return Some(spans);
                }
                holds = false;
            }
        }
        next += 3;
        while !holds {
            if depth == 0 {
                if mode == 1 || mode == 2 || start == length {
                    return Some(spans);
                }
                start += py_character_N(&text, start).1;
                waiting[0] = (0, start as OFFSET);
                depth = 1;
            }
            depth -= 1;
            let (target, offset) = waiting[depth];
            holds = target >= 0;
            if holds {
                next = target as i32;
                at = offset as i32;
            } else {
                spans[-1 - target] = offset as i32;
            }
        }
    }
}
"""
