//! SHA-1 as specified in FIPS 180-4, §6.1, at compile time. It only names scripts for `EVALSHA`, and protects nothing.

const BLOCK_BYTES: usize = 64;

/// Returns the digest as lower-case hexadecimal digits.
pub const fn hex_digest(message: &[u8]) -> [u8; 40] {
    // The padding adds at least one byte, and eight for the length.
    let padded_len = (message.len() + 9).next_multiple_of(BLOCK_BYTES);
    let mut hash = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476, 0xc3d2_e1f0];
    let mut block = [0; 16];
    let mut at = 0;
    while at < padded_len {
        let word = &mut block[at % BLOCK_BYTES / 4];
        *word = *word << 8 | padded_byte(message, padded_len, at) as u32;
        at += 1;
        if at % BLOCK_BYTES == 0 {
            hash = compress(hash, &block);
        }
    }

    let mut digits = [0; 40];
    let mut at = 0;
    while at < digits.len() {
        digits[at] = b"0123456789abcdef"[(hash[at / 8] >> (28 - at % 8 * 4)) as usize % 16];
        at += 1;
    }
    digits
}

/// One byte of the message, followed by a 1 bit, zeros, and its length in bits.
const fn padded_byte(message: &[u8], padded_len: usize, at: usize) -> u8 {
    if at < message.len() {
        message[at]
    } else if at == message.len() {
        0x80
    } else if at < padded_len - 8 {
        0
    } else {
        (message.len() as u64 * 8).to_be_bytes()[at % 8]
    }
}

/// Adds one block to the hash. The letters are those of the standard.
const fn compress(hash: [u32; 5], block: &[u32; 16]) -> [u32; 5] {
    let [mut a, mut b, mut c, mut d, mut e] = hash;
    let mut w = [0_u32; 80];
    let mut t = 0;
    while t < w.len() {
        w[t] = if t < 16 { block[t] } else { (w[t - 3] ^ w[t - 8] ^ w[t - 14] ^ w[t - 16]).rotate_left(1) };
        let (f, k) = match t / 20 {
            0 => (b & c | !b & d, 0x5a82_7999),
            1 => (b ^ c ^ d, 0x6ed9_eba1),
            2 => (b & c | b & d | c & d, 0x8f1b_bcdc),
            _ => (b ^ c ^ d, 0xca62_c1d6),
        };
        let next = a.rotate_left(5).wrapping_add(f).wrapping_add(e).wrapping_add(k).wrapping_add(w[t]);
        [a, b, c, d, e] = [next, a, b.rotate_left(30), c, d];
        t += 1;
    }

    let [h0, h1, h2, h3, h4] = hash;
    [h0.wrapping_add(a), h1.wrapping_add(b), h2.wrapping_add(c), h3.wrapping_add(d), h4.wrapping_add(e)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The padding needs a second block from 56 bytes on. The digests are those of `sha1sum`.
    #[test]
    fn digests_are_right_at_the_limits_of_a_block() {
        for (length, digest) in [
            (0, "da39a3ee5e6b4b0d3255bfef95601890afd80709"),
            (55, "c1c8bbdc22796e28c0e15163d20899b65621d65a"),
            (56, "c2db330f6083854c99d4b5bfb6e8f29f201be699"),
            (64, "0098ba824b5c16427bd7a1122a5a442a25ec644d"),
            (1000, "291e9a6c66994949b57ba5e650361e98fc36b1ba"),
        ] {
            assert_eq!(hex_digest(&vec![b'a'; length]), digest.as_bytes(), "{length} bytes");
        }
    }
}
