//! The source of randomness of a handle.

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::fmt::Simple;
use uuid::{Builder, Uuid};

use crate::core::entropy::Entropy;
use crate::core::machine::Context;
use crate::core::request::{Bytes, TICKET_BYTES};
use crate::core::time::{NS_PER_MS, Now};
use crate::net::sys;

/// The number of owner tokens for which one system call fetches random bytes.
const TOKENS_PER_CALL: usize = 16;

/// Random bytes that were fetched in advance are discarded after this time. Otherwise, if a virtual machine is cloned,
/// both copies would make the same owner tokens from the bytes that are left in memory.
const KEPT_NS: u64 = NS_PER_MS;

/// The four digits that follow the time in a token. The first is the version of a random UUID, by which the CLI of every
/// release recognises a lock. The others tell the time from the random digits of such a UUID.
const TIME_MARK: u128 = 0x4a9e;

/// A token whose time is further from now only looks like one of this library's.
const PLAUSIBLE_AGE_MS: u64 = 10 * 365 * 86_400_000;

/// How the random bytes of an owner token are written.
#[derive(Debug)]
pub enum TokenFormat {
    /// The 32 hexadecimal digits of a UUID that begins with the time of the acquisition, and ends with 62 random bits.
    Hex,
    /// The digits of a UUID, followed by `@` and the client's label (its readable name). Each token is written over the
    /// digits of this one, which saves an allocation.
    Labelled(Box<[u8]>),
    /// 24 characters of Base64.
    Base64,
}

impl TokenFormat {
    /// The format of tokens that end with `label`.
    #[must_use]
    pub fn labelled(label: &str) -> TokenFormat {
        TokenFormat::Labelled([&[0; Simple::LENGTH][..], b"@", label.as_bytes()].concat().into())
    }
}

/// The source of randomness. The random bytes of owner tokens come from the kernel, and jitter comes from a generator
/// that is seeded per handle. A forked child cannot repeat its parent's random values, because the library refuses all
/// calls that the child makes on the parent's handle.
#[derive(Debug)]
pub struct SystemEntropy {
    jitter: StdRng,
    format: TokenFormat,
    bytes: [u8; TOKENS_PER_CALL * TOKEN_BYTES],
    /// How many of the random bytes that were fetched in advance are still unused. They are `bytes[..left]`.
    left: usize,
    fetched_mono_ns: u64,
    /// The same moment in milliseconds since 1970. It serves as the time of the tokens, which saves reading the clock.
    fetched_unix_ms: u64,
    now_mono_ns: u64,
}

const TOKEN_BYTES: usize = size_of::<uuid::Bytes>();

impl SystemEntropy {
    /// Creates the source of randomness for one handle.
    #[must_use]
    pub fn new(format: TokenFormat) -> SystemEntropy {
        let mut seed = <StdRng as SeedableRng>::Seed::default();
        sys::random(&mut seed);
        let jitter = StdRng::from_seed(seed);
        SystemEntropy {
            jitter,
            format,
            bytes: [0; TOKENS_PER_CALL * TOKEN_BYTES],
            left: 0,
            fetched_mono_ns: 0,
            fetched_unix_ms: 0,
            now_mono_ns: 0,
        }
    }

    /// Returns the context for a call of the state machine. The time also decides whether the random bytes that were
    /// fetched in advance are too old to use for the next owner token.
    pub(crate) fn context(&mut self, now: Now) -> Context<'_> {
        self.now_mono_ns = now.mono_ns;
        Context { now, entropy: self }
    }

    /// Returns the random bytes for one owner token. The same bytes are never handed out twice.
    fn take_random_bytes(&mut self) -> uuid::Bytes {
        if self.left == 0 || self.now_mono_ns.saturating_sub(self.fetched_mono_ns) > KEPT_NS {
            sys::random(&mut self.bytes);
            self.left = self.bytes.len();
            self.fetched_mono_ns = self.now_mono_ns;
            self.fetched_unix_ms = sys::realtime_ns() / NS_PER_MS;
        }

        self.left -= TOKEN_BYTES;
        let mut token = uuid::Bytes::default();
        token.swap_with_slice(&mut self.bytes[self.left..self.left + TOKEN_BYTES]);
        token
    }
}

impl Entropy for SystemEntropy {
    fn token(&mut self) -> Bytes {
        let random = self.take_random_bytes();
        let bits = u128::from(self.fetched_unix_ms) << 80 | TIME_MARK << 64 | u128::from_be_bytes(random) >> 64;
        let uuid = Builder::from_u128(bits).with_variant(uuid::Variant::RFC4122);
        match &mut self.format {
            TokenFormat::Hex => encode_hex(uuid, &mut Uuid::encode_buffer()).into(),
            TokenFormat::Labelled(token) => {
                encode_hex(uuid, token);
                token[..].into()
            }
            TokenFormat::Base64 => Base64Display::new(&random, &STANDARD).to_string().as_bytes().into(),
        }
    }

    /// Returns a new queue ticket. Tickets are hexadecimal in every token format, because all clients rely on the
    /// hexadecimal form to recognise the keys of waiters.
    fn ticket(&mut self) -> Bytes {
        encode_hex(Builder::from_random_bytes(self.take_random_bytes()), &mut Uuid::encode_buffer())[..TICKET_BYTES]
            .into()
    }

    fn up_to(&mut self, most: u64) -> u64 {
        self.jitter.random_range(0..=most)
    }
}

/// Writes the digits of a UUID into `text`, and returns them.
#[inline]
fn encode_hex(uuid: Builder, text: &mut [u8]) -> &[u8] {
    uuid.into_uuid().simple().encode_lower(text).as_bytes()
}

/// Returns how long before the wall-clock time `realtime_ns` this library has made a token. `None` if it has no time.
pub(crate) fn token_age_ms(token: &[u8], realtime_ns: u64) -> Option<u64> {
    let (digits, rest) = token.split_at_checked(Simple::LENGTH)?;
    let bits = Uuid::try_parse_ascii(digits).ok()?.as_u128();
    if bits >> 64 & 0xffff != TIME_MARK || !matches!(rest, [] | [b'@', ..]) {
        return None;
    }

    let made_ms = (bits >> 80) as u64;
    let now_ms = realtime_ns / NS_PER_MS;
    (made_ms.abs_diff(now_ms) < PLAUSIBLE_AGE_MS).then(|| now_ms.saturating_sub(made_ms))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_a_token_with_a_plausible_time_has_an_age() {
        let token_age_ms = |token: &[u8]| token_age_ms(token, sys::realtime_ns());
        for format in [TokenFormat::Hex, TokenFormat::labelled("web-3")] {
            assert!(token_age_ms(&SystemEntropy::new(format).token()).is_some_and(|age_ms| age_ms < 600_000));
        }

        let an_hour_ago_ms = sys::realtime_ns() / NS_PER_MS - 3_600_000;
        let age_min =
            |rest: &str| token_age_ms(format!("{an_hour_ago_ms:012x}{rest}").as_bytes()).map(|ms| ms / 600_000 * 10);
        assert_eq!(age_min("4a9e8123456789abcdef@web-3"), Some(60));
        assert_eq!(age_min("4def8123456789abcdef@web-3"), None, "a random UUID has no time");
        assert_eq!(age_min("4a9e8123456789abcdef0"), None);
        assert_eq!(token_age_ms(b"f123456789ab4a9e8123456789abcdef"), None);
        assert_eq!(token_age_ms(&SystemEntropy::new(TokenFormat::Base64).token()), None);
    }

    #[test]
    fn a_token_has_the_form_of_a_version_4_uuid_and_is_new_each_time() {
        let mut entropy = SystemEntropy::new(TokenFormat::Hex);
        let uuids: BTreeSet<Uuid> = (0..1_000).map(|_| Uuid::try_parse_ascii(&entropy.token()).unwrap()).collect();
        assert_eq!(uuids.len(), 1_000);
        assert!(uuids.iter().all(|uuid| uuid.get_version_num() == 4 && uuid.get_variant() == uuid::Variant::RFC4122));
    }

    #[test]
    fn a_token_in_base64_has_sixteen_bytes_and_padding() {
        let token = SystemEntropy::new(TokenFormat::Base64).token();
        assert!(token.len() == 24 && token.ends_with(b"=="), "{token:?}");
    }
}
