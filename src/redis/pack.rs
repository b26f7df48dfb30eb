//! Encodes commands as RESP arrays of bulk strings.
//!
//! The `redis` crate can do this too, but takes five times as many instructions, twice for every lock.

use std::ops::Deref;

/// Appends one command to `out`. The first word is its name.
// Not inlined into each kind of request: that would take 25 kB.
#[inline(never)]
pub(crate) fn pack(words: &[&[u8]], out: &mut Vec<u8>) {
    let lengths: usize = words.iter().map(|word| word.len()).sum();
    out.reserve(lengths + HEADER_BYTES_MAX * (words.len() + 1));
    match words.len() {
        count @ 0..10 => out.extend_from_slice(&[b'*', last_digit(count)]),
        count => {
            out.push(b'*');
            out.extend_from_slice(&Digits::of(count as u64));
        }
    }

    for word in words {
        write_word(word, out);
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends `SET key token NX PX ttl_ms`. Every plain lock sends this command and the next, so their constant words are
/// encoded in advance.
pub(super) fn pack_set(key: &[u8], token: &[u8], ttl_ms: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(b"*6\r\n$3\r\nSET");
    write_word(key, out);
    write_word(token, out);
    out.extend_from_slice(b"\r\n$2\r\nNX\r\n$2\r\nPX");
    write_word(&Digits::of(ttl_ms), out);
    out.extend_from_slice(b"\r\n");
}

/// Appends `EVALSHA digest 1 key token`.
// Not inlined, because the compiler would take its branch for rare, and make a call of each write.
#[inline(never)]
pub(super) fn pack_evalsha(digest: &str, key: &[u8], token: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"*5\r\n$7\r\nEVALSHA");
    write_word(digest.as_bytes(), out);
    out.extend_from_slice(b"\r\n$1\r\n1");
    write_word(key, out);
    write_word(token, out);
    out.extend_from_slice(b"\r\n");
}

/// Appends the CRLF of the previous line and a bulk string without its own CRLF.
#[inline(always)]
fn write_word(word: &[u8], out: &mut Vec<u8>) {
    write_bulk_header(word.len(), out);
    out.extend_from_slice(word);
}

/// Maximum overhead of a word: a type byte, a length and two line ends.
const HEADER_BYTES_MAX: usize = 1 + DIGITS_MAX + 4;

/// Appends the CRLF of the previous line and the `$length` header of a bulk string, usually in a single write.
#[inline(always)]
fn write_bulk_header(length: usize, out: &mut Vec<u8>) {
    match length {
        0..10 => out.extend_from_slice(&[b'\r', b'\n', b'$', last_digit(length), b'\r', b'\n']),
        10..100 => {
            out.extend_from_slice(&[b'\r', b'\n', b'$', last_digit(length / 10), last_digit(length), b'\r', b'\n'])
        }
        _ => {
            out.extend_from_slice(b"\r\n$");
            out.extend_from_slice(&Digits::of(length as u64));
            out.extend_from_slice(b"\r\n");
        }
    }
}

/// The last digit of a number.
fn last_digit(number: usize) -> u8 {
    b'0' + (number % 10) as u8
}

const DIGITS_MAX: usize = 20;

/// A number in decimal.
pub(super) struct Digits {
    text: [u8; DIGITS_MAX],
    begin: usize,
}

impl Digits {
    // Inlining and unrolling this loop at every call would add 25 kB of code.
    #[inline(never)]
    pub(super) fn of(mut number: u64) -> Digits {
        let mut text = [b'0'; DIGITS_MAX];
        let mut begin = DIGITS_MAX;
        for digit in text.iter_mut().rev() {
            *digit += (number % 10) as u8;
            number /= 10;
            begin -= 1;
            if number == 0 {
                break;
            }
        }
        Digits { text, begin }
    }
}

impl Deref for Digits {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.text[self.begin..]
    }
}

/// The length of the first of the commands that [`pack`] has written. Unlike a reply, a command may have any size.
pub(crate) fn first_command_length(commands: &[u8]) -> Option<usize> {
    // Returns the number in the line `*3` or `$5` that begins at `at`, and the end of that line.
    let header = |at: usize| {
        let line = commands.get(at + 1..)?;
        let digits = &line[..line.iter().position(|&byte| byte == b'\r')?];
        Some((str::from_utf8(digits).ok()?.parse::<usize>().ok()?, at + digits.len() + 3))
    };
    let (words, first) = header(0)?;
    (0..words).try_fold(first, |at, _| header(at).map(|(length, begin)| begin + length + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_come_out_as_the_redis_crate_writes_them() {
        let long = vec![b'x'; 12_345];
        let many = [&b"word"[..]; 516];
        let commands: [&[&[u8]]; 7] = [
            &many[..10],
            &many[..100],
            &many,
            &[b"PING"],
            &[b"GET", b""],
            &[b"SET", b"\r\n$1", b"\0"],
            &[b"ECHO", &long],
        ];
        for words in commands {
            let mut ours = b"before".to_vec();
            let mut theirs = b"before".to_vec();
            pack(words, &mut ours);
            let mut command = ::redis::Cmd::new();
            for word in words {
                command.arg(*word);
            }
            command.write_packed_command(&mut theirs);
            assert_eq!(ours, theirs);
        }
    }

    #[test]
    fn the_commands_of_a_plain_lock_are_those_that_pack_writes() {
        for key in [&b""[..], b"k", &[b'x'; 99], &[b'x'; 12_345]] {
            let mut special = Vec::new();
            pack_set(key, b"token", 10_000, &mut special);
            pack_evalsha("digest", key, b"token", &mut special);

            let mut general = Vec::new();
            pack(&[b"SET", key, b"token", b"NX", b"PX", b"10000"], &mut general);
            pack(&[b"EVALSHA", b"digest", b"1", key, b"token"], &mut general);
            assert_eq!(special, general);
        }
    }

    #[test]
    fn numbers_are_written_in_full() {
        for number in [0, 7, 10, 99, 100, 12_345, u64::MAX] {
            assert_eq!(*Digits::of(number), *number.to_string().as_bytes());
        }
    }
}
