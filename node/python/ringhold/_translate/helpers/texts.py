"""Operations on the bytes of text."""

SOURCE = """
/// Writes at least `least` digits. The last `places` follow a point, and a `group` other than zero separates thousands.
pub fn py_digits_N(number: u64, least: i64, places: i64, group: u8) -> Text<N> {
    let mut backwards = [0u8; N];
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
    let mut bytes = [0u8; N];
    for at in 0..length {
        bytes[at] = backwards[length - 1 - at];
    }
    let mut made: Text<N> = "";
    let _ = made.set_bytes(bytes);
    made
}

pub fn py_cut_N_M(text: Text<N>, start: i64, end: i64) -> Text<M> {
    let all = text.padded_bytes();
    let mut kept = [0u8; M];
    for at in start..end {
        kept[at - start] = all[at];
    }
    let mut made: Text<M> = "";
    let _ = made.set_bytes(kept);
    made
}

pub fn py_cut_0_0(text: String, start: i64, end: i64) -> String {
    if start < end { text.substring(start, end) } else { String::new() }
}

/// Returns the offset that lies this many characters after or before another. It stops at the end of the text.
pub fn py_step_N(text: Text<N>, from: i64, characters: i64) -> i64 {
    let mut at = from;
    for _ in 0..characters {
        if text.byte(at).is_none() {
            break;
        }
        at += 1;
        while text.byte(at).unwrap_or(0) >> 6 == 2 { at += 1; }
    }
    for _ in characters..0 {
        at -= 1;
        while text.byte(at).unwrap_or(0) >> 6 == 2 { at -= 1; }
    }
    at
}

/// Returns the offset at which a character begins, or the length.
pub fn py_offset_N(text: Text<N>, position: i64) -> i64 {
    @String if text.char_count() == text.len() { return position.min(text.len() as i64); }
    py_step_N(text, 0, position)
}

pub fn py_find_N_M(text: Text<N>, part: Text<M>, start: i64) -> i64 {
    let all = text.padded_bytes();
    let wanted = part.padded_bytes();
    let count = part.len() as i64;
    for at in start..text.len() as i64 - count + 1 {
        if (0i64..count).all(|next| all[at + next] == wanted[next]) {
            return at;
        }
    }
    -1
}

pub fn py_find_0_0(text: String, part: String, start: i64) -> i64 {
    let mut at = start;
    while text.byte(at).unwrap_or(0) >> 6 == 2 { at += 1; }
    if at <= text.len() as i64 {
        if let Some(found) = text.substring(at, text.len()).find(part) { return at + found as i64; }
    }
    -1
}

/// Returns the length of the white space character at an offset, or zero.
pub fn py_space_N(text: Text<N>, at: i64) -> i64 {
    let first = text.byte(at).unwrap_or(0) as u32;
    if first < 0xc2 {
        return (first == 32 || (first >= 9 && first <= 13) || (first >= 28 && first <= 31)) as i64;
    }
    let two = first << 8 | text.byte(at + 1).unwrap_or(0) as u32;
    let three = two << 8 | text.byte(at + 2).unwrap_or(0) as u32;
    let is_general = matches!(three, 0xe28080..=0xe2808a | 0xe280a8 | 0xe280a9 | 0xe280af | 0xe2819f);
    if two == 0xc285 || two == 0xc2a0 {
        return 2;
    }
    if is_general || three == 0xe19a80 || three == 0xe38080 { 3 } else { 0 }
}

pub fn py_strip_N(text: Text<N>, left: bool, right: bool) -> Text<N> {
    let length = text.len() as i64;
    let mut start = 0i64;
    while left && py_space_N(text, start) > 0 {
        start += py_space_N(text, start);
    }
    let mut end = length;
    while right && end > start {
        let last = end;
        for width in 1i64..4 {
            if last - width >= start && py_space_N(text, last - width) == width {
                end = last - width;
            }
        }
        if end == last {
            break;
        }
    }
    py_cut_N_N(text, start, end)
}

/// Changes the case: 0 is `lower`, 1 `upper`, 2 `capitalize`, 3 `title` and 4 `casefold`. It knows the letters of
/// Latin-1, and that punctuation, CJK and emoji have no case. Also returns whether the text ends within a word.
pub fn py_case_N(text: Text<N>, mode: u8, begins_in_word: bool) -> Option<(Text<N>, bool)> {
    let mut is_in_word = begins_in_word;
    let mut made: Text<N> = "";
    let mut all = text.padded_bytes();
    for at in 0i64..text.len() as i64 {
        let byte = all[at];
        if byte >> 6 == 2 {
            continue;
        }
        let next = if at + 1 < N { all[at + 1] } else { 0 };
        let is_ascii = byte | 32 >= 97 && byte | 32 <= 122;
        let is_latin = byte == 0xc3 && next | 32 != 0xb7;
        let is_upper = mode == 1 || (mode == 2 && at == 0) || (mode == 3 && !is_in_word);
        let is_irregular = (byte == 0xc3 && next | 32 == 0xbf) || (byte == 0xc2 && next == 0xb5);
        let is_ordinal = byte == 0xc2 && (next == 0xaa || next == 0xba);
        let is_known = byte <= 0xc3 || (byte == 0xe2 && next <= 0x82 && mode != 3) || (byte >= 0xe3 && byte <= 0xe9);
        if !(is_known || (byte == 0xf0 && next == 0x9f && mode != 3)) || (is_irregular && (is_upper || mode == 4)) {
            return None;
        }
        if (is_ascii || is_latin) && !is_irregular {
            let last = at + is_latin as i64;
            all[last] = if is_upper { all[last] & 0xdf } else { all[last] | 32 };
        }
        is_in_word = is_ascii || is_latin || is_irregular || is_ordinal;
    }
    let _ = made.set_bytes(all);
    Some((made, is_in_word))
}

pub fn py_case_0(text: String, mode: u8, begins_in_word: bool) -> Option<(String, bool)> {
    let mut is_in_word = begins_in_word;
    let mut made: String = "";
    let mut at = 0i64;
    while at < text.len() as i64 {
        let end = py_step_0(text, at, 8);
        let mut piece: Text<32> = "";
        if !piece.push_str(text.substring(at, end)) { return None; }
        let own_mode = if mode == 2 && at > 0 { 0 } else { mode };
        let Some(done) = py_case_32(piece, own_mode, is_in_word) else { return None; };
        made.push_str(done.0);
        is_in_word = done.1;
        at = end;
    }
    Some((made, is_in_word))
}

/// Returns a bit for each class of its bytes: digits, upper case, lower case, white space, other ASCII, and the rest.
pub fn py_classes_N(text: Text<N>) -> i64 {
    let mut found = 0i64;
    for at in 0i64..text.len() as i64 {
        found |= match text.byte(at).unwrap_or(0) {
            48..=57 => 1,
            65..=90 => 2,
            97..=122 => 4,
            9..=13 | 28..=32 => 8,
            128..=255 => 32,
            _ => 16,
        };
    }
    found
}

pub fn py_is_printable_N(text: Text<N>) -> bool {
    (0i64..text.len() as i64).all(|at| matches!(text.byte(at).unwrap_or(0), 32..=38 | 40..=91 | 93..=126))
}
"""
