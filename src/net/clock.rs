//! The lease clock: an upper bound, on this machine, of the time that has passed on the nodes.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::core::time::Now;

use super::sys;

/// The wall clock counts as set back only if it falls back by more than this time, so that tiny corrections do not
/// change the reference offset. [`Reference::record_reading`] deals with measurement noise separately.
const BACKWARD_NS: i64 = 1_000_000;

/// Forward steps of the wall clock up to this size are ignored as noise. They cannot add up unnoticed, because each
/// reading is compared with the same reference offset.
const NOISE_NS: i64 = 1_000;

/// A clock that runs like `CLOCK_BOOTTIME` plus every forward step of `CLOCK_REALTIME` relative to it.
///
/// `CLOCK_BOOTTIME` includes the time during which a machine is suspended. It does not include the time during which a
/// virtual machine is paused, or a process is dumped by CRIU (whose time namespace continues boot time where it
/// stopped), while keys continue to expire on the nodes. In these cases the wall clock jumps forward once NTP or the
/// hypervisor corrects it. Therefore a forward step counts against every lease. If a person moved the wall clock,
/// leases end early, which is safe. A backward step has no effect.
#[derive(Debug)]
pub struct LeaseClock {
    /// The two fields of [`Reference`], as atomics, so that reading the clock usually needs no mutex. An update stores
    /// `steps_ns` first, so that a thread that sees the new `reference_ns` also counts the step that caused it.
    reference_ns: AtomicI64,
    steps_ns: AtomicU64,
    /// Serialises the updates of the two atomics. The clocks are read again under this mutex, because an older reading
    /// that is applied after a newer one would look like a backward step.
    changing: Mutex<()>,
}

#[derive(Debug, Clone, Copy)]
struct Reference {
    /// A lower bound of realtime − boottime: the largest value since the wall clock was last set back.
    reference_ns: i64,
    /// The sum of all forward steps of the wall clock.
    steps_ns: u64,
}

/// The wall clock, read between two readings of boot time.
#[derive(Debug, Clone, Copy)]
struct Reading {
    boot_before_ns: u64,
    real_ns: u64,
    boot_after_ns: u64,
}

impl LeaseClock {
    /// Creates a clock that counts the wall clock's forward steps from now on.
    #[must_use]
    pub fn new() -> LeaseClock {
        let Reference { reference_ns, steps_ns } = Reference::new(read_clocks());
        LeaseClock { reference_ns: reference_ns.into(), steps_ns: steps_ns.into(), changing: Mutex::new(()) }
    }

    /// Reads the wait clock and the lease clock.
    pub fn now(&self) -> Now {
        let real_ns = sys::realtime_ns();
        let boot_ns = sys::boottime_ns();
        let reference = self.load_reference();
        // Wrapping is cheaper than the saturating arithmetic of `wall_clock_offset`. The results differ only after the year
        // 2262, and `now_after_possible_step` handles that case.
        let difference_ns = real_ns.wrapping_sub(boot_ns) as i64;
        if reference.matches_offset(difference_ns) {
            reference.clocks_at(boot_ns)
        } else {
            self.now_after_possible_step()
        }
    }

    /// The slow path of [`LeaseClock::now`]: reads the clocks again, and records a step of the wall clock if there was
    /// one. The offset between the clocks also seems to change if the thread is preempted between two readings.
    fn now_after_possible_step(&self) -> Now {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut reference = self.load_reference();
        let reading = read_clocks();
        reference.record_reading(reading);
        self.steps_ns.store(reference.steps_ns, Ordering::Release);
        self.reference_ns.store(reference.reference_ns, Ordering::Release);
        reference.clocks_at(reading.boot_after_ns)
    }

    /// Converts lease time to `CLOCK_BOOTTIME`, using the wall clock's steps known so far.
    pub fn boottime_of_lease(&self, lease_ns: u64) -> u64 {
        lease_ns.saturating_sub(self.load_reference().steps_ns)
    }

    fn load_reference(&self) -> Reference {
        let reference_ns = self.reference_ns.load(Ordering::Acquire);
        Reference { reference_ns, steps_ns: self.steps_ns.load(Ordering::Acquire) }
    }
}

impl Default for LeaseClock {
    fn default() -> LeaseClock {
        LeaseClock::new()
    }
}

fn read_clocks() -> Reading {
    Reading { boot_before_ns: sys::boottime_ns(), real_ns: sys::realtime_ns(), boot_after_ns: sys::boottime_ns() }
}

impl Reference {
    fn new(reading: Reading) -> Reference {
        Reference { reference_ns: wall_clock_offset(reading.real_ns, reading.boot_after_ns), steps_ns: 0 }
    }

    /// Whether `difference_ns`, a new reading of realtime − boottime, is close to the reference offset.
    fn matches_offset(self, difference_ns: i64) -> bool {
        let above_ns = difference_ns.wrapping_sub(self.reference_ns);
        (-BACKWARD_NS..=NOISE_NS).contains(&above_ns)
    }

    /// Returns the wait clock and the lease clock at this boot time.
    fn clocks_at(self, boot_ns: u64) -> Now {
        Now { mono_ns: boot_ns, lease_ns: boot_ns.saturating_add(self.steps_ns) }
    }

    /// Compares a new reading with the reference offset, and records a step of the wall clock.
    ///
    /// A thread may be preempted for milliseconds between two readings, so that realtime − boottime is known only as an
    /// interval. A forward step counts only as far as the whole interval is above the reference, and a backward step
    /// only if the whole interval is below it. Noise therefore never accumulates, however busy the machine is.
    fn record_reading(&mut self, reading: Reading) {
        let at_least = wall_clock_offset(reading.real_ns, reading.boot_after_ns);
        let at_most = wall_clock_offset(reading.real_ns, reading.boot_before_ns);
        if at_least > self.reference_ns {
            self.steps_ns = self.steps_ns.saturating_add(at_least.abs_diff(self.reference_ns));
            self.reference_ns = at_least;
        } else if at_most < self.reference_ns.saturating_sub(BACKWARD_NS) {
            // Lower the reference offset. Otherwise a wall clock set back by an hour would hide a later pause of less
            // than an hour.
            self.reference_ns = at_least;
        }
    }
}

fn wall_clock_offset(real_ns: u64, boot_ns: u64) -> i64 {
    let signed = |ns: u64| i64::try_from(ns).unwrap_or(i64::MAX);
    signed(real_ns).saturating_sub(signed(boot_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const S: u64 = 1_000 * MS;
    const EPOCH: u64 = 1_800_000_000 * S;

    /// Returns a noise-free reading in which the wall clock is `offset_ns` ahead of boot time.
    fn reading_at(boot_ns: u64, offset_ns: u64) -> Reading {
        Reading { boot_before_ns: boot_ns, real_ns: boot_ns + offset_ns, boot_after_ns: boot_ns }
    }

    #[test]
    fn a_forward_step_of_the_wall_clock_counts_once() {
        let mut reference = Reference::new(reading_at(S, EPOCH));
        reference.record_reading(reading_at(2 * S, EPOCH + 5 * S));
        reference.record_reading(reading_at(3 * S, EPOCH + 5 * S));
        assert_eq!(reference.steps_ns, 5 * S);
    }

    #[test]
    fn a_backward_step_takes_nothing_back_and_hides_no_later_pause() {
        let mut reference = Reference::new(reading_at(S, EPOCH));
        reference.record_reading(reading_at(2 * S, EPOCH + 5 * S));
        reference.record_reading(reading_at(3 * S, EPOCH - 3_600 * S));
        assert_eq!(reference.steps_ns, 5 * S);
        reference.record_reading(reading_at(4 * S, EPOCH - 3_600 * S + 7 * S));
        assert_eq!(reference.steps_ns, 12 * S);
    }

    #[test]
    fn losing_the_processor_between_two_readings_never_accumulates() {
        let mut reference = Reference::new(reading_at(S, EPOCH));
        for round in 0..1_000 {
            let boot_ns = S + round * 100 * MS;
            let early = boot_ns + 30 * MS;
            let late = boot_ns + 60 * MS;
            let preempted_first = Reading { boot_before_ns: boot_ns, real_ns: late + EPOCH, boot_after_ns: late + 1 };
            let preempted_last = Reading { boot_before_ns: early - 1, real_ns: early + EPOCH, boot_after_ns: late };
            reference.record_reading(if round % 2 == 0 { preempted_first } else { preempted_last });
            assert_eq!(reference.steps_ns, 0);
        }
    }

    #[test]
    fn lease_time_converts_to_boot_time_and_back() {
        let clock = LeaseClock::new();
        clock.steps_ns.store(5 * S, Ordering::Relaxed);
        let now = clock.now();
        assert!(now.lease_ns >= now.mono_ns + 5 * S);
        assert_eq!(clock.boottime_of_lease(now.lease_ns), now.mono_ns);
    }

    #[test]
    fn the_real_clocks_make_no_steps_while_nobody_sets_them() {
        let clock = LeaseClock::new();
        let first = clock.now();
        for _ in 0..10_000 {
            clock.now();
        }
        let last = clock.now();
        assert!(last.mono_ns >= first.mono_ns);
        // An NTP correction may occur during the test; accumulated noise of 10 000 readings would be far larger.
        assert!((last.lease_ns - last.mono_ns) - (first.lease_ns - first.mono_ns) < MS);
    }
}
