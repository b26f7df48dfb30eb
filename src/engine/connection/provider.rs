//! Decides when to ask the application's credential provider for one node. Nothing here does I/O or reads a clock.
//!
//! The library never calls the provider. Instead, a request for credentials becomes due at a certain time, the
//! application sees that it is due, and the request stays open until the application answers it.

use std::sync::Arc;

use crate::core::time::{NS_PER_MS, Now};
use crate::net::sys::Notifier;

/// How long a connection attempt waits for the credential provider. The wait is long because a provider often needs
/// several HTTPS requests to fetch its first access token.
pub(super) const PROVIDER_WAIT_MS: u64 = 5_000;

/// How often the provider is asked again for credentials of unknown lifetime. This is well below 15 minutes, the
/// shortest lifetime of access tokens in common use.
const UNKNOWN_LIFETIME_NS: u64 = 300_000 * NS_PER_MS;

/// Credentials whose remaining lifetime is shorter than this are treated as already expired. The next request to the
/// provider then waits for a back-off, because asking again at once would return the same credentials.
const EXPIRED_NS: u64 = 1_000 * NS_PER_MS;

/// The minimum and maximum back-off between an answer of the credential provider and the next request to it.
const PAUSE_MIN_NS: u64 = 250 * NS_PER_MS;
const PAUSE_MAX_NS: u64 = 30_000 * NS_PER_MS;

/// How long credentials remain valid.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// The expiry is unknown. If the password is a JSON Web Token, its `exp` claim is used. Otherwise, the handle asks
    /// its provider again after five minutes.
    #[default]
    Unknown,
    /// The credentials expire after this time. The handle asks its provider again after 80 % of it.
    Remaining(std::time::Duration),
    /// The credentials do not expire. The handle asks its provider again only if a login is refused.
    Unlimited,
}

/// The schedule of requests to the provider. All times are on the wait clock.
#[derive(Clone)]
pub(super) struct Provider {
    /// When the next request to the provider is due. A time in the past means that the request is still unanswered.
    due_ns: u64,
    /// The event loop has been told about the unanswered request for credentials.
    is_announced: bool,
    answered_ns: u64,
    /// The start of the current series of useless answers, in which the provider has failed or has supplied expired
    /// credentials. `None` if the last answer was usable.
    failing_since_ns: Option<u64>,
    /// The provider's error message, if its last answer was a failure.
    pub(super) failure: Option<Box<str>>,
    /// Wakes the application's thread that waits for credential requests.
    notifier: Arc<Notifier>,
}

impl Provider {
    /// Creates a schedule whose first request to the provider is due at once.
    pub(super) fn new(notifier: Arc<Notifier>) -> Provider {
        Provider { due_ns: 0, is_announced: false, answered_ns: 0, failing_since_ns: None, failure: None, notifier }
    }

    pub(super) fn due_mono_ns(&self) -> u64 {
        self.due_ns
    }

    /// Returns the time at which the event loop must be told that new credentials are needed. `None` if the loop has
    /// already been told, or if no request to the provider is planned.
    pub(super) fn credentials_event_due_mono_ns(&self) -> Option<u64> {
        (!self.is_announced && self.due_ns != u64::MAX).then_some(self.due_ns)
    }

    /// Returns true once for each request to the provider that has become due, so that the event loop is told once.
    pub(super) fn take_due_request(&mut self, now: Now) -> bool {
        if self.is_announced || now.mono_ns < self.due_ns {
            return false;
        }
        self.is_announced = true;
        true
    }

    /// Records that the provider has supplied credentials, and schedules the next request according to their
    /// `lifetime`.
    pub(super) fn on_credentials_supplied(&mut self, now: Now, lifetime: Lifetime) {
        let next_ns = match lifetime {
            Lifetime::Unknown => UNKNOWN_LIFETIME_NS,
            Lifetime::Remaining(left) => u64::try_from(left.as_nanos()).unwrap_or(u64::MAX) / 5 * 4,
            Lifetime::Unlimited => u64::MAX,
        };

        let since_ns = *self.failing_since_ns.get_or_insert(now.mono_ns);
        if next_ns >= EXPIRED_NS / 5 * 4 {
            self.failing_since_ns = None;
        }
        self.failure = None;
        let delay_ns = if self.failing_since_ns.is_some() { next_ns.max(back_off_ns(now, since_ns)) } else { next_ns };
        self.schedule_next_request(now, delay_ns);
    }

    /// Records that the provider has failed, and schedules the next request after a back-off.
    pub(super) fn on_failure(&mut self, now: Now, reason: &str) {
        let since_ns = *self.failing_since_ns.get_or_insert(now.mono_ns);
        self.failure = Some(reason.into());
        self.schedule_next_request(now, back_off_ns(now, since_ns));
    }

    /// Schedules an earlier request for new credentials, because the server has been refusing the current ones since
    /// `since_ns`. Has no effect if the provider's last answer was a failure.
    pub(super) fn on_login_refused(&mut self, now: Now, since_ns: u64) {
        let due_ns = self.answered_ns.saturating_add(back_off_ns(now, since_ns));
        if due_ns < self.due_ns && self.failure.is_none() {
            self.due_ns = due_ns;
            self.notifier.notify();
        }
    }

    fn schedule_next_request(&mut self, now: Now, next_ns: u64) {
        self.answered_ns = now.mono_ns;
        self.due_ns = now.mono_ns.saturating_add(next_ns);
        self.is_announced = false;
        self.notifier.notify();
    }
}

/// Returns the back-off before the credential provider is asked again. `since_ns` is when the provider or the logins
/// began to fail. The back-off is half of the time since then, so it grows exponentially without a retry counter.
fn back_off_ns(now: Now, since_ns: u64) -> u64 {
    (now.mono_ns.saturating_sub(since_ns) / 2).clamp(PAUSE_MIN_NS, PAUSE_MAX_NS)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at_ms(ms: u64) -> Now {
        Now { mono_ns: ms * NS_PER_MS, lease_ns: 0 }
    }

    fn due_ms(provider: &Provider) -> u64 {
        provider.due_mono_ns() / NS_PER_MS
    }

    #[test]
    fn credentials_are_requested_at_the_start_and_before_they_expire() {
        let mut provider = Provider::new(Arc::default());
        assert!(provider.take_due_request(at_ms(0)) && !provider.take_due_request(at_ms(1)));
        provider.on_credentials_supplied(at_ms(1_000), Lifetime::Remaining(Duration::from_secs(900)));
        assert_eq!(due_ms(&provider), 721_000);
        assert!(!provider.take_due_request(at_ms(720_999)) && provider.take_due_request(at_ms(721_000)));

        provider.on_credentials_supplied(at_ms(1_000), Lifetime::Unknown);
        assert_eq!(due_ms(&provider), 301_000);

        provider.on_credentials_supplied(at_ms(1_000), Lifetime::Unlimited);
        assert_eq!(provider.credentials_event_due_mono_ns(), None);
        provider.on_login_refused(at_ms(5_000), 5_000 * NS_PER_MS);
        assert!(provider.take_due_request(at_ms(5_000)));
    }

    #[test]
    fn a_provider_that_keeps_failing_is_asked_less_and_less_often() {
        let answers: [fn(&mut Provider, Now); 3] = [
            |provider, now| provider.on_failure(now, "no route"),
            |provider, now| provider.on_credentials_supplied(now, Lifetime::Remaining(Duration::ZERO)),
            |provider, now| {
                provider.on_credentials_supplied(now, Lifetime::Unlimited);
                provider.on_login_refused(now, 0);
            },
        ];
        for answer in answers {
            let mut provider = Provider::new(Arc::default());
            let mut asked_ms = Vec::new();
            while due_ms(&provider) < 600_000 {
                let now_ms = due_ms(&provider);
                asked_ms.push(now_ms);
                answer(&mut provider, at_ms(now_ms));
            }
            assert_eq!(asked_ms[..5], [0, 250, 500, 750, 1_125]);
            assert!(asked_ms.len() < 40 && asked_ms.windows(2).all(|pair| pair[1] - pair[0] <= 30_000));
        }
    }
}
