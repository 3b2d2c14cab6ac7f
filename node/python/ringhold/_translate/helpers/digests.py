"""MD5 (RFC 1321), SHA-1 and SHA-256 (FIPS 180-4), and CRC-32, of the bytes of a text."""

import math

_PRIMES = [number for number in range(2, 312) if all(number % factor for factor in range(2, number))]


def _fractions(numbers: list[float]) -> str:
    """Returns an array with the first 32 bits after the point of each number."""
    return f"[{', '.join(f'{int(each % 1 * 2**32):#x}' for each in numbers)}]"


SOURCE = """
/// Returns 64 bytes of the padded message as words. The padding ends with the length in bits.
pub fn py_block_N(text: &Text<N>, length: i64, block: i64, is_big_endian: bool) -> [u32; 80] {
    let mut words = [0u32; 80];
    for at in 0i64..64 {
        let offset = block * 64 + at;
        let byte = text.byte(offset).unwrap_or(if offset == length { 128 } else { 0 }) as u32;
        words[at / 4] |= byte << 8 * if is_big_endian { 3 - at % 4 } else { at % 4 };
    }
    if block == (length + 8) / 64 {
        words[14 + is_big_endian as i64] = length as u32 * 8;
    }
    words
}

pub fn py_turned(word: u32, left: u32) -> u32 {
    word << left | word >> 32 - left
}

pub fn py_hex_N(words: [u32; 8], is_big_endian: bool) -> Text<N> {
    let mut bytes = [0u8; N];
    for at in 0i64..N {
        let digit = (words[at / 8] >> 4 * if is_big_endian { 7 - at % 8 } else { at % 8 ^ 1 } & 15) as u8;
        bytes[at] = digit + if digit < 10 { 48 } else { 87 };
    }
    let mut made: Text<N> = "";
    let _ = made.set_bytes(bytes);
    made
}

pub fn py_md_five_N(text: Text<N>) -> Text<32> {
    let added: [u32; 64] = SINES;
    let turns: [u32; 16] = [7, 12, 17, 22, 5, 9, 14, 20, 4, 11, 16, 23, 6, 10, 15, 21];
    let mut hash: [u32; 8] = [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0, 0, 0, 0];
    for block in 0i64..(text.len() as i64 + 8) / 64 + 1 {
        let words = py_block_N(&text, text.len() as i64, block, false);
        let mut v = hash;
        for step in 0i64..64 {
            let (mixed, word) = match step / 16 {
                0 => (v[1] & v[2] | !v[1] & v[3], step),
                1 => (v[1] & v[3] | v[2] & !v[3], 5 * step + 1),
                2 => (v[1] ^ v[2] ^ v[3], 3 * step + 5),
                _ => (v[2] ^ (v[1] | !v[3]), 7 * step),
            };
            let sum = v[0] + mixed + added[step] + words[word % 16];
            v = [v[3], v[1] + py_turned(sum, turns[step / 16 * 4 + step % 4]), v[1], v[2], 0, 0, 0, 0];
        }
        for at in 0..4 { hash[at] += v[at]; }
    }
    py_hex_32(hash, false)
}

pub fn py_sha_one_N(text: Text<N>) -> Text<40> {
    let mut hash: [u32; 8] = [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0, 0, 0, 0];
    for block in 0i64..(text.len() as i64 + 8) / 64 + 1 {
        let mut w = py_block_N(&text, text.len() as i64, block, true);
        let mut v = hash;
        for step in 0i64..80 {
            if step >= 16 {
                w[step] = py_turned(w[step - 3] ^ w[step - 8] ^ w[step - 14] ^ w[step - 16], 1);
            }
            let mixed = match step / 20 {
                0 => (v[1] & v[2] | !v[1] & v[3]) + 0x5a827999,
                1 => (v[1] ^ v[2] ^ v[3]) + 0x6ed9eba1,
                2 => (v[1] & v[2] | v[1] & v[3] | v[2] & v[3]) + 0x8f1bbcdc,
                _ => (v[1] ^ v[2] ^ v[3]) + 0xca62c1d6,
            };
            v = [py_turned(v[0], 5) + mixed + v[4] + w[step], v[0], py_turned(v[1], 30), v[2], v[3], 0, 0, 0];
        }
        for at in 0..5 { hash[at] += v[at]; }
    }
    py_hex_40(hash, true)
}

pub fn py_sha_two_N(text: Text<N>) -> Text<64> {
    let added: [u32; 64] = CUBE_ROOTS;
    let mut hash: [u32; 8] = SQUARE_ROOTS;
    for block in 0i64..(text.len() as i64 + 8) / 64 + 1 {
        let mut w = py_block_N(&text, text.len() as i64, block, true);
        let mut v = hash;
        for step in 0i64..64 {
            if step >= 16 {
                let far = py_turned(w[step - 15], 25) ^ py_turned(w[step - 15], 14) ^ w[step - 15] >> 3;
                let near = py_turned(w[step - 2], 15) ^ py_turned(w[step - 2], 13) ^ w[step - 2] >> 10;
                w[step] = w[step - 16] + far + w[step - 7] + near;
            }
            let turned = py_turned(v[4], 26) ^ py_turned(v[4], 21) ^ py_turned(v[4], 7);
            let chosen = v[4] & v[5] | !v[4] & v[6];
            let spread = py_turned(v[0], 30) ^ py_turned(v[0], 19) ^ py_turned(v[0], 10);
            let majority = v[0] & v[1] | v[0] & v[2] | v[1] & v[2];
            let sum = v[7] + turned + chosen + added[step] + w[step];
            v = [sum + spread + majority, v[0], v[1], v[2], v[3] + sum, v[4], v[5], v[6]];
        }
        for at in 0..8 { hash[at] += v[at]; }
    }
    py_hex_64(hash, true)
}

pub fn py_crc_N(text: Text<N>) -> i64 {
    let mut rest = u32::MAX;
    for at in 0i64..text.len() as i64 {
        rest ^= text.byte(at).unwrap_or(0) as u32;
        for _ in 0..8 { rest = rest >> 1 ^ (rest & 1) * 0xedb88320; }
    }
    !rest as i64
}
"""
SOURCE = SOURCE.replace("SINES", _fractions([abs(math.sin(step + 1)) for step in range(64)]))
SOURCE = SOURCE.replace("CUBE_ROOTS", _fractions([prime ** (1 / 3) for prime in _PRIMES]))
SOURCE = SOURCE.replace("SQUARE_ROOTS", _fractions([math.sqrt(prime) for prime in _PRIMES[:8]]))
