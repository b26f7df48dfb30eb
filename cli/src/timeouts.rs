//! The timeouts that apply to a command, whether they come from its options, from URLs or from the defaults.

use redlock::core::config::{PATIENT_CONNECT_MS, PATIENT_REPLY_MS};
use redlock::engine::{ExtraOptions, Options};
use redlock::redis::url::NodeUrl;

/// The library's timeouts, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    pub node_ms: u64,
    pub connect_ms: u64,
    /// The same for a node that the quorum needs. They are longer unless the user has set them.
    pub needed_node_ms: u64,
    pub needed_connect_ms: u64,
    /// How many connections it may take to reach a node, through Sentinels or the members of a cluster.
    pub hops: u64,
}

impl Timeouts {
    /// As in the library, the largest value in any URL overrides an option.
    pub fn new(urls: &[NodeUrl], options: &Options, extra: &ExtraOptions) -> Timeouts {
        let node_ms = urls.iter().filter_map(|url| url.node_timeout_ms).max();
        let connect_ms = urls.iter().filter_map(|url| url.connect_timeout_ms).max();
        let is_node_exact = extra.exact_node_timeout || node_ms.is_some();
        let is_connect_exact = is_node_exact || extra.exact_connect_timeout || connect_ms.is_some();
        let node_ms = node_ms.unwrap_or(options.node_timeout_ms);
        let connect_ms = connect_ms.unwrap_or(options.connect_timeout_ms);
        let others = |url: &NodeUrl| url.sentinels.as_ref().map_or(url.members.len(), |own| own.addresses.len());
        Timeouts {
            node_ms,
            connect_ms,
            needed_node_ms: if is_node_exact { node_ms } else { PATIENT_REPLY_MS },
            needed_connect_ms: if is_connect_exact { connect_ms } else { PATIENT_CONNECT_MS },
            hops: 1 + urls.iter().map(others).max().unwrap_or(0) as u64,
        }
    }

    /// Whether the user has set the node timeout, so that the library never exceeds it.
    pub fn is_exact(self) -> bool {
        self.needed_node_ms == self.node_ms
    }

    /// Gives these timeouts to a handle that has only some of the URLs.
    pub fn apply(self, options: &mut Options, extra: &mut ExtraOptions) {
        options.set_node_timeout_ms(self.node_ms);
        options.connect_timeout_ms = self.connect_ms;
        extra.exact_node_timeout = self.is_exact();
        extra.exact_connect_timeout = self.needed_connect_ms == self.connect_ms;
    }
}
