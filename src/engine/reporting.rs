//! The methods with which an application fetches reports for its log.

#[cfg(doc)]
use crate::core::report::Status;

use super::error::Error;
use super::handle::Redlock;
use super::lease::Lease;
use super::report::Report;
use super::wait_report::WaitReport;

impl Redlock {
    /// Returns the next report about a long wait, a failing auto-extension or a lost lease. Call it about twice a
    /// second, until it returns `None`, while a lock call is in progress or [`Redlock::expects_reports`] is true. It
    /// does not block.
    ///
    /// Waits are reported after two seconds, as by [`Redlock::next_wait_report`], so use only one of the two methods. A
    /// failing extension is reported once, and again only after a success. [`Lease::report_loss`] says which losses are
    /// reported. Reports are rate-limited: only five of each kind in ten seconds have a [`Report::level`] and should be
    /// logged, and a summary counts the others.
    ///
    /// # Errors
    /// [`Status::Forked`], [`Status::Internal`].
    pub fn next_report(&self) -> Result<Option<Report>, Error> {
        self.shared.with_reports(|state, now, prefix_bytes| state.next_report(now, prefix_bytes))
    }

    /// Whether [`Redlock::next_report`] may have something to say although no further lock call is made: a call is
    /// waiting, a lease could be reported, or a summary is pending.
    #[must_use]
    pub fn expects_reports(&self) -> bool {
        self.shared.with_reports(|state, now, _| state.expects_reports(now)).unwrap_or(false)
    }

    /// Applies the rate limit for reports to one of the application's own warnings, and returns whether to log the
    /// warning. [`Redlock::next_report`] later counts the suppressed warnings in a summary, such as "12 more `topic` in
    /// the last 10 s".
    #[must_use]
    pub fn admit_report(&self, topic: &str) -> bool {
        self.shared.with_reports(|state, now, _| state.admit_report(now, topic)).unwrap_or(true)
    }

    /// Returns the next report about a call that has been waiting for a lock for at least `after_ms` milliseconds. Call
    /// it about twice a second while calls are waiting, until it returns `None`.
    ///
    /// A call is reported once, and again when a different kind of obstacle is in its way. The same lock and obstacle
    /// are reported once a minute, except that every call that waits for a lease of this handle is reported. The method
    /// does not block and makes no attempt to take the lock. If other clients are in the way, it sends one read-only
    /// query for the holder, and a later call returns the report.
    ///
    /// # Errors
    /// [`Status::Forked`], [`Status::Internal`].
    pub fn next_wait_report(&self, after_ms: u64) -> Result<Option<WaitReport>, Error> {
        self.shared.with_reports(|state, now, prefix_bytes| state.next_wait_report(now, after_ms, prefix_bytes))
    }

    /// Like [`Redlock::next_wait_report`], but describes every call that has waited for `after_ms` milliseconds, even
    /// if it was reported before, as a progress display needs. The information about other clients can be three seconds
    /// old, and a call is left out while the holder of its lock is being looked up.
    ///
    /// # Errors
    /// [`Status::Forked`], [`Status::Internal`].
    pub fn wait_reports(&self, after_ms: u64) -> Result<Vec<WaitReport>, Error> {
        self.shared.with_reports(|state, now, prefix_bytes| state.wait_reports(now, after_ms, prefix_bytes))
    }
}

impl Lease {
    /// Sets whether [`Redlock::next_report`] reports the loss or expiry of this lease. By default it does so for
    /// auto-extending leases, because the others may be meant to expire. [`Lease::stop_extending`] turns the report
    /// off. A lease that is released or dropped within half a second of its loss is not reported.
    ///
    /// # Errors
    /// [`Status::Forked`], [`Status::Internal`].
    pub fn report_loss(&self, report_loss: bool) -> Result<(), Error> {
        self.shared.with_reports(|state, _, _| state.report_loss(self.id, report_loss))
    }
}
