//! Takes the place of the crate `foldhash`, whose random seeds come from addresses and the clock. With fixed seeds, the
//! order of a hash map is the same in every process, and so is everything that follows from it.

pub(crate) mod fast {
    pub(crate) use real_foldhash::fast::{FixedState, FixedState as RandomState};
}

pub(crate) mod quality {
    pub(crate) use real_foldhash::quality::{FixedState, FixedState as RandomState};
}
