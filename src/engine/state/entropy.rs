//! The source of randomness of a handle.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::core::entropy::Entropy;
use crate::core::request::Bytes;
use crate::core::time::{NS_PER_MS, Now};
use crate::net::sys;

/// The number of owner tokens for which one system call fetches random bytes.
const TOKENS_PER_CALL: usize = 16;

/// Random bytes that were fetched in advance are discarded after this time. Otherwise, if a virtual machine is cloned,
/// both copies would make the same owner tokens from the bytes that are left in memory.
const KEPT_NS: u64 = NS_PER_MS;

/// The source of randomness. The random bytes of owner tokens come from the kernel, and jitter comes from a generator
/// that is seeded per handle. A forked child cannot repeat its parent's random values, because the library refuses all
/// calls that the child makes on the parent's handle.
#[derive(Debug)]
pub struct SystemEntropy {
    jitter: StdRng,
    /// The text that follows the random part of each owner token: `@` and the client's label (its readable name), or
    /// nothing if there is no label.
    suffix: Box<[u8]>,
    bytes: [u8; TOKENS_PER_CALL * TOKEN_BYTES],
    /// How many of the random bytes that were fetched in advance are still unused. They are `bytes[..left]`.
    left: usize,
    bought_mono_ns: u64,
    now_mono_ns: u64,
}

const TOKEN_BYTES: usize = size_of::<uuid::Bytes>();

impl SystemEntropy {
    /// Creates the source of randomness for one handle. If `label` is given, every owner token ends with `@` and the
    /// label.
    #[must_use]
    pub fn new(label: Option<&str>) -> SystemEntropy {
        let mut seed = <StdRng as SeedableRng>::Seed::default();
        sys::random(&mut seed);
        let suffix = label.map(|label| format!("@{label}").into_bytes().into()).unwrap_or_default();
        let jitter = StdRng::from_seed(seed);
        SystemEntropy {
            jitter,
            suffix,
            bytes: [0; TOKENS_PER_CALL * TOKEN_BYTES],
            left: 0,
            bought_mono_ns: 0,
            now_mono_ns: 0,
        }
    }

    /// Records the current time and returns `self`. The time decides whether the random bytes that were fetched in
    /// advance are too old to use for the next owner token.
    pub(crate) fn at(&mut self, now: Now) -> &mut SystemEntropy {
        self.now_mono_ns = now.mono_ns;
        self
    }

    /// Returns the random bytes for one owner token. The same bytes are never handed out twice.
    fn fresh(&mut self) -> uuid::Bytes {
        if self.left == 0 || self.now_mono_ns.saturating_sub(self.bought_mono_ns) > KEPT_NS {
            sys::random(&mut self.bytes);
            (self.left, self.bought_mono_ns) = (self.bytes.len(), self.now_mono_ns);
        }
        self.left -= TOKEN_BYTES;
        let mut token = uuid::Bytes::default();
        token.swap_with_slice(&mut self.bytes[self.left..self.left + TOKEN_BYTES]);
        token
    }
}

impl Entropy for SystemEntropy {
    fn token(&mut self) -> Bytes {
        let mut text = uuid::Uuid::encode_buffer();
        let token = uuid::Builder::from_random_bytes(self.fresh()).into_uuid();
        let random = token.simple().encode_lower(&mut text).as_bytes();
        if self.suffix.is_empty() { Bytes::from(random) } else { [random, &self.suffix].concat().into() }
    }

    fn up_to(&mut self, most: u64) -> u64 {
        self.jitter.random_range(0..=most)
    }
}
