//! Passes credentials from the application to the connections, and lets a thread sleep until some are wanted.

use std::sync::Arc;

use crate::core::report::Status;
use crate::core::time::Now;
use crate::net::sys::{self, EventFd, Interest, PollFd, Polled, SignalsOnlyInSleeps};

use super::shared::{Shared, closed, sleep_ns};
use crate::engine::canceller::Canceller;
use crate::engine::connection::Link;
use crate::engine::error::Error;
use crate::engine::state::State;

impl Shared {
    /// Passes new credentials or a provider's failure to one node, or to all, by calling `answer` on each link, and
    /// sends the resulting commands. `answer` returns true if the node's last login failure is obsolete because another
    /// connection attempt follows.
    pub(crate) fn answer_for(
        self: &Arc<Shared>,
        node: Option<usize>,
        answer: impl Fn(&mut Link, Now) -> bool,
    ) -> Result<(), Error> {
        let count = self.urls.len();
        if let Some(node) = node.filter(|&node| node >= count) {
            return Err(Error::plain(Status::Invalid, format!("node is {node}; it must be 0 to {}", count - 1)));
        }
        let mut state = self.enter()?;
        if state.is_closed {
            self.leave(state);
            return Err(closed());
        }
        let now = self.refresh(&mut state);
        for node in node.map_or(0..count, |node| node..node + 1) {
            if answer(&mut state.links[node], now) {
                state.machine.forget_login_failure(node);
            }
            state.advance(now, node);
        }
        self.leave(state);
        Ok(())
    }

    /// The nodes that want credentials: bit n stands for node n.
    pub(crate) fn credentials_wanted(&self) -> Result<u32, Error> {
        let state = self.enter_quietly()?;
        Ok(if state.is_closed { 0 } else { state.wanting_credentials(self.clock.now()) })
    }

    /// Sleeps until nodes want credentials. This thread reads no sockets, so a slow provider delays nothing else.
    pub(crate) fn wait_credentials_wanted(
        &self,
        wait_ms: Option<u64>,
        canceller: Option<&Canceller>,
    ) -> Result<u32, Error> {
        drop(self.enter_quietly()?);
        if let Some(canceller) = canceller {
            canceller.subscribe(&self.notifiers);
        }
        let make = || EventFd::new().inspect(|kick| self.notifiers.provider.register(kick));
        let kick = self.provider_kick.get_or_try_init(make);
        let kick = kick
            .map_err(|error| Error::plain(Status::Internal, format!("cannot create an event descriptor: {error}")))?;
        let _signals = self.is_interruptible.then(SignalsOnlyInSleeps::new);
        let until_ns = wait_ms.map_or(u64::MAX, |wait_ms| self.clock.now().mono_after_ms(wait_ms));
        loop {
            kick.drain();
            let state = self.enter_quietly()?;
            if state.is_closed {
                // The signal is passed on, because other threads may be waiting for credential requests too.
                kick.signal();
                return Err(closed());
            }
            if canceller.is_some_and(Canceller::is_cancelled) {
                return Err(Error::plain(Status::Cancelled, "the canceller was cancelled"));
            }
            let now = self.clock.now();
            let wanted = state.wanting_credentials(now);
            if wanted != 0 || now.mono_ns >= until_ns {
                return Ok(wanted);
            }
            let due_ns = state.links.iter().map(Link::wants_credentials_mono_ns).fold(until_ns, u64::min);
            drop(state);
            let polled = sys::poll(&mut [PollFd::new(kick.fd(), Interest::READ)], Some(sleep_ns(now, due_ns)));
            if self.is_interruptible && matches!(polled, Ok(Polled::Interrupted)) {
                return Err(Error::plain(Status::Interrupted, "no credentials are wanted yet"));
            }
        }
    }
}

impl State {
    fn wanting_credentials(&self, now: Now) -> u32 {
        let bit = |(node, link): (usize, &Link)| u32::from(link.wants_credentials_mono_ns() <= now.mono_ns) << node;
        self.links.iter().enumerate().map(bit).sum()
    }
}
