//! The limit on the descriptors of sleeping threads. The real one is a static, which all schedules would share.

use std::cell::Cell;

std::thread_local! {
    static IS_USED_UP: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn begin() {
    IS_USED_UP.set(false);
}

/// For the rest of this schedule, no sleeping thread gets a descriptor.
pub fn use_up_quota() {
    IS_USED_UP.set(true);
}

pub(super) struct Quota;

impl Quota {
    pub(super) fn has_room() -> bool {
        !IS_USED_UP.get()
    }

    pub(super) fn take() -> Option<Quota> {
        Quota::has_room().then_some(Quota)
    }
}
