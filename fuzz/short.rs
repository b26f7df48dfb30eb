//! The short form of `make fuzz`, for any toolchain: runs the committed inputs, and then random changes to them for a
//! short time.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The time for the changed inputs of each target, unless `FUZZ_SECONDS` names another one.
const FOR: Duration = Duration::from_secs(2);
/// The maximum length of a changed input.
const BYTES_MAX: usize = 4096;

/// Reads the committed inputs of a target.
pub fn corpus(repository: &Path, target: &str) -> Vec<Vec<u8>> {
    let files = fs::read_dir(repository.join("fuzz/corpus").join(target)).expect("each target has inputs");
    let mut paths: Vec<_> = files.map(|entry| entry.expect("a file").path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read(path).expect("a file")).collect()
}

/// Runs a target. If an input makes it panic, writes the input to target/fuzz/found/ and prints its name.
pub fn play(repository: &Path, target: &str, run: fn(&[u8])) {
    let corpus = corpus(repository, target);
    let one = |input: &[u8]| {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(input))) {
            let found = repository.join("target/fuzz/found");
            let file = found.join(format!("{target}-short"));
            let written = fs::create_dir_all(&found).and_then(|()| fs::write(&file, input));
            println!("fuzz/run {target} {} repeats it ({written:?})", file.display());
            resume_unwind(panic);
        }
    };
    corpus.iter().for_each(|input| one(input));
    // Every short run makes the same changes, as many as the time permits. Longer ones differ.
    let seconds = std::env::var("FUZZ_SECONDS").ok().map(|text| text.parse().expect("a number of seconds"));
    let since_epoch = UNIX_EPOCH.elapsed().expect("a clock after 1970");
    let mut chance = Chance(if seconds.is_some() { since_epoch.as_micros() as u64 | 1 } else { 1 });
    let (begin, mut count) = (Instant::now(), corpus.len());
    while begin.elapsed() < seconds.map_or(FOR, Duration::from_secs) {
        let mut input = corpus[chance.below(corpus.len())].clone();
        for _ in 0..=chance.below(4) {
            chance.change(&mut input, &corpus);
        }
        input.truncate(BYTES_MAX);
        one(&input);
        count += 1;
    }
    println!("{target}: {count} inputs");
}

/// xorshift64
struct Chance(u64);

impl Chance {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 33).expect("31 bits") % end.max(1)
    }

    fn byte(&mut self) -> u8 {
        u8::try_from(self.below(256)).expect("below 256")
    }

    fn change(&mut self, input: &mut Vec<u8>, corpus: &[Vec<u8>]) {
        let at = self.below(input.len() + 1);
        let end = (at + self.below(16)).min(input.len());
        match self.below(5) {
            0 if at < input.len() => input[at] = self.byte(),
            1 if at < input.len() => input[at] ^= 1 << self.below(8),
            2 => drop(input.drain(at..end)),
            3 => input.insert(at, self.byte()),
            _ => {
                let other = &corpus[self.below(corpus.len())];
                let from = self.below(other.len() + 1);
                let to = (from + self.below(64)).min(other.len());
                input.splice(at..end, other[from..to].iter().copied());
            }
        }
    }
}
