//! A bit set of link numbers. A link is the connection to one node, or to one master of a cluster.

use super::calls::LinkId;

/// The maximum number of masters in a cluster, and so of links.
pub const MASTERS_MAX: usize = u128::BITS as usize;

/// A set of links, each of which leads to a node or to one master of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkSet([u64; 2]);

impl LinkSet {
    #[inline]
    pub fn insert(&mut self, link: LinkId) {
        self.0[link / 64] |= 1 << (link % 64);
    }

    #[inline]
    pub fn remove(&mut self, link: LinkId) {
        self.0[link / 64] &= !(1 << (link % 64));
    }

    #[inline]
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0[0] | self.0[1] == 0
    }

    /// The links in ascending order.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = LinkId> {
        let [mut bits, mut high_bits] = self.0;
        let mut first = 0;
        std::iter::from_fn(move || {
            if bits == 0 {
                if high_bits == 0 {
                    return None;
                }
                bits = std::mem::take(&mut high_bits);
                first = 64;
            }
            let link = first + bits.trailing_zeros() as usize;
            bits &= bits - 1;
            Some(link)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_room_for_every_master() {
        let mut links = LinkSet::default();
        for link in [127, 0, 64, 63, 5] {
            links.insert(link);
        }
        links.remove(5);
        assert_eq!(Vec::from_iter(links.iter()), [0, 63, 64, MASTERS_MAX - 1]);
    }
}
