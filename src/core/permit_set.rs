//! A set of a semaphore's permits.

use std::ops::{BitAnd, BitOr, Not};

/// One bit for each permit that a semaphore can have. A lock of another type has only permit 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct PermitSet(u128);

impl PermitSet {
    /// No permit.
    pub const EMPTY: PermitSet = PermitSet(0);
    /// Every permit, whatever the limit.
    pub const ALL: PermitSet = PermitSet(u128::MAX);

    /// Only this permit.
    #[must_use]
    pub const fn of(permit: u8) -> PermitSet {
        PermitSet(1_u128.unbounded_shl(permit as u32))
    }

    /// The permits of a semaphore with this limit.
    #[must_use]
    pub fn below(limit: u16) -> PermitSet {
        PermitSet(!u128::MAX.unbounded_shl(limit.into()))
    }

    /// Whether the permit is in the set.
    #[must_use]
    pub fn contains(self, permit: u8) -> bool {
        !(self & PermitSet::of(permit)).is_empty()
    }

    /// Whether the set has no permit.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self == PermitSet::EMPTY
    }

    /// The number of permits.
    #[must_use]
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// The permits in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        let without_lowest = |bits: &u128| Some(bits & bits.wrapping_sub(1));
        std::iter::successors(Some(self.0), without_lowest).take(self.len()).map(|bits| bits.trailing_zeros() as u8)
    }

    /// The first permit from `start` on, or else the lowest one.
    #[must_use]
    pub fn next_from(self, start: u8) -> Option<u8> {
        (self & !PermitSet::below(start.into())).iter().chain(self.iter()).next()
    }

    /// The permits below 64 whose bits are set.
    #[cfg(test)]
    pub(crate) fn from_bits(bits: u64) -> PermitSet {
        PermitSet(bits.into())
    }
}

impl FromIterator<u8> for PermitSet {
    fn from_iter<I: IntoIterator<Item = u8>>(permits: I) -> PermitSet {
        permits.into_iter().fold(PermitSet::EMPTY, |set, permit| set | PermitSet::of(permit))
    }
}

impl BitOr for PermitSet {
    type Output = PermitSet;

    fn bitor(self, other: PermitSet) -> PermitSet {
        PermitSet(self.0 | other.0)
    }
}

impl BitAnd for PermitSet {
    type Output = PermitSet;

    fn bitand(self, other: PermitSet) -> PermitSet {
        PermitSet(self.0 & other.0)
    }
}

impl Not for PermitSet {
    type Output = PermitSet;

    fn not(self) -> PermitSet {
        PermitSet(!self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::claim::LIMIT_MAX;

    #[test]
    fn a_set_has_exactly_the_permits_below_its_limit() {
        for limit in 0..=LIMIT_MAX {
            let set = PermitSet::below(limit);
            assert!(set.iter().map(u16::from).eq(0..limit), "{limit}");
            assert_eq!((set.len(), set.is_empty()), (limit.into(), limit == 0));
            assert_eq!(PermitSet::from_iter(set.iter()), set);
        }
        assert_eq!(PermitSet::below(LIMIT_MAX), PermitSet::ALL);
    }

    #[test]
    fn the_search_for_the_next_permit_wraps_around() {
        let set = PermitSet::from_iter([3, 64, 100]);
        assert_eq!([0, 3, 4, 65, 101, 127].map(|start| set.next_from(start)), [3, 3, 64, 100, 3, 3].map(Some));
        assert_eq!(PermitSet::EMPTY.next_from(0), None);
    }
}
