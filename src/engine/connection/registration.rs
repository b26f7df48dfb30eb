//! Tracks which descriptor of a node's connection must be polled, both by threads that wait in `ppoll` and by the event
//! loop's epoll set.

use std::sync::Arc;

use crate::net::Fd;
use crate::net::sys::{Epoll, Interest};

/// Tracks which descriptor and events of one node's connection are registered for polling.
#[derive(Default)]
pub(super) struct Registration {
    /// A counter that increases whenever the descriptor or the events to wait for change. It shows whether a sleeping
    /// thread polls an outdated set of descriptors.
    generation: u64,
    /// The descriptor and events that are registered in the epoll set; `None` if the connection has no entry there.
    current: Option<(Fd, Interest)>,
    epoll: Option<Arc<Epoll>>,
}

impl Registration {
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Records that the connection must be polled for other events, while its descriptor stays the same.
    pub(super) fn mark_interest_changed(&mut self) {
        self.generation += 1;
    }

    /// Removes the descriptor from the epoll set. Call this before closing the descriptor: closing does not remove the
    /// entry from the set while a forked child has a duplicate of the descriptor.
    pub(super) fn deregister(&mut self) {
        self.generation += 1;
        if let (Some((fd, _)), Some(epoll)) = (self.current.take(), &self.epoll) {
            // The error is harmless: it can only mean that the descriptor is already absent from the set.
            let _ = epoll.delete(fd);
        }
    }

    /// Updates this connection's entry in the epoll set to the descriptor and events in `wanted`, or removes the entry
    /// if `wanted` is `None`. Returns false if the kernel is out of resources; the update must then be repeated later.
    pub(super) fn update(&mut self, epoll: &Arc<Epoll>, wanted: Option<(Fd, Interest)>) -> bool {
        if wanted == self.current && self.epoll.is_some() {
            return true;
        }

        self.epoll.get_or_insert_with(|| Arc::clone(epoll));
        let done = match (self.current, wanted) {
            (Some((old, _)), Some((new, interest))) if old == new => epoll.modify(new, interest),
            (old, new) => {
                if let Some((fd, _)) = old {
                    let _ = epoll.delete(fd);
                }
                match new {
                    Some((fd, interest)) => epoll.add(fd, interest),
                    None => Ok(()),
                }
            }
        };
        self.current = if done.is_ok() { wanted } else { None };
        done.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use crate::net::sys::EventFd;

    use super::*;

    #[test]
    fn a_descriptor_that_found_no_room_is_registered_later() {
        let epoll = Arc::new(Epoll::new().unwrap());
        let event = EventFd::new().unwrap();
        let wanted = Some((event.fd(), Interest::READ));
        let mut registration = Registration::default();
        // The descriptor is added beforehand, so that the kernel refuses the registration although the set is not full.
        epoll.add(event.fd(), Interest::READ).unwrap();
        assert!(!registration.update(&epoll, wanted) && !registration.update(&epoll, wanted));
        epoll.delete(event.fd()).unwrap();
        assert!(registration.update(&epoll, wanted) && registration.update(&epoll, wanted));
        registration.deregister();
        assert!(epoll.delete(event.fd()).is_err(), "it is gone");
    }
}
