//! Compares a node's clock with this machine's.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::probe::{Probe, ProbeResult};

/// Time between the two readings of the node's clock that determine its rate.
const RATE_INTERVAL: Duration = Duration::from_millis(500);

/// A node's clock compared with this machine's.
pub struct Clock {
    /// How far the node's clock is ahead.
    pub offset_us: i64,
    /// Roughly how much faster the node's clock runs, in parts per million.
    pub rate_ppm: i64,
    /// The maximum error of the offset.
    pub uncertainty_us: i64,
}

/// One comparison of the two clocks.
struct Reading {
    offset_us: i64,
    /// Half the round trip of the query.
    uncertainty_us: i64,
}

/// Measures the node's clock by sending `query` twice. The query must reply in the format of TIME. Returns `None` if
/// the replies do not come from a server's clock.
pub fn read_clock(probe: &mut Probe, query: &[&str]) -> ProbeResult<Option<Clock>> {
    let first = read_offset(probe, query)?;
    let begun = Instant::now();
    std::thread::sleep(RATE_INTERVAL);
    let second = read_offset(probe, query)?;
    let elapsed_us = i64::try_from(begun.elapsed().as_micros()).unwrap_or(i64::MAX).max(1);

    let Some(first) = first else { return Ok(None) };
    let Some(second) = second else { return Ok(None) };
    Ok(Some(Clock {
        offset_us: second.offset_us,
        rate_ppm: (second.offset_us - first.offset_us).saturating_mul(1_000_000) / elapsed_us,
        uncertainty_us: first.uncertainty_us.max(second.uncertainty_us),
    }))
}

fn read_offset(probe: &mut Probe, query: &[&str]) -> ProbeResult<Option<Reading>> {
    let now_us = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
    let before_us = now_us();
    let (seconds, micros): (i64, i64) = probe.ask(query)?;
    let after_us = now_us();

    // Envoy answers TIME itself, with the microseconds since 1970 as the second number.
    if u32::try_from(seconds).is_err() || !(0..1_000_000).contains(&micros) {
        return Ok(None);
    }

    let middle_us = i64::try_from((before_us + after_us) / 2).unwrap_or(i64::MAX);
    let round_trip_us = i64::try_from(after_us.abs_diff(before_us)).unwrap_or(i64::MAX);
    Ok(Some(Reading { offset_us: seconds * 1_000_000 + micros - middle_us, uncertainty_us: round_trip_us / 2 }))
}
