//! Rate-limits the reports for the application's log, separately for each topic (such as lost locks). An outage affects
//! all locks of a handle at once, and would otherwise flood the log with one report per lock.

use crate::core::time::{NS_PER_MS, Now};
use crate::engine::report::{Level, Report, Subject};

/// How many reports on one topic (such as lost locks) may be logged in one period of the rate limit.
const REPORTS_MAX: u32 = 5;
const PERIOD_S: u64 = 10;
/// Maximum number of topics (kinds of report) that the rate limit tracks at once. Reports on further topics are not
/// rate-limited.
const TOPICS_MAX: usize = 64;

/// The rate limit for reports, with counters for each topic (kind of report). A topic is tracked until its current
/// rate-limiting period has ended and the summary of its suppressed reports, if any, has been fetched.
#[derive(Default)]
pub(super) struct ReportLimit(Vec<Topic>);

struct Topic {
    /// The words that follow the count in the topic's summary, such as "locks were lost" in "12 more locks were lost".
    text: Box<str>,
    level: Level,
    period_end_mono_ns: u64,
    admitted: u32,
    suppressed: u64,
    summary_due_mono_ns: u64,
}

impl ReportLimit {
    /// Counts a report on the topic `text` toward the rate limit, and returns whether the report may be logged.
    pub(super) fn admit(&mut self, now: Now, level: Level, text: &str) -> bool {
        self.0.retain(|topic| topic.suppressed > 0 || topic.period_end_mono_ns > now.mono_ns);
        if self.0.len() < TOPICS_MAX && self.0.iter().all(|topic| &*topic.text != text) {
            let text = text.into();
            self.0.push(Topic {
                text,
                level,
                period_end_mono_ns: 0,
                admitted: 0,
                suppressed: 0,
                summary_due_mono_ns: 0,
            });
        }

        match self.0.iter_mut().find(|topic| &*topic.text == text) {
            Some(topic) => topic.admit(now),
            None => true,
        }
    }

    /// Whether a summary ("12 more locks were lost") is pending for reports that the rate limit has suppressed.
    pub(super) fn has_summaries(&self) -> bool {
        self.0.iter().any(|topic| topic.suppressed > 0)
    }

    /// Returns a summary of suppressed reports, if one is due by the time `mono_ns` on the wait clock.
    pub(super) fn next_summary(&mut self, mono_ns: u64) -> Option<Report> {
        let topic = self.0.iter_mut().find(|topic| topic.suppressed > 0 && topic.summary_due_mono_ns <= mono_ns)?;
        let count = std::mem::take(&mut topic.suppressed);
        let message = format!("{count} more {} in the last {PERIOD_S} s", topic.text);
        Some(Report {
            level: Some(topic.level),
            message,
            resource: Vec::new(),
            subject: Subject::Summary,
            is_only_about_replicas: false,
        })
    }
}

impl Topic {
    fn admit(&mut self, now: Now) -> bool {
        if now.mono_ns >= self.period_end_mono_ns {
            self.period_end_mono_ns = now.mono_ns + PERIOD_S * 1_000 * NS_PER_MS;
            self.admitted = 0;
        }

        if self.admitted < REPORTS_MAX {
            self.admitted += 1;
            return true;
        }

        if self.suppressed == 0 {
            self.summary_due_mono_ns = self.period_end_mono_ns;
        }
        self.suppressed += 1;
        false
    }
}
