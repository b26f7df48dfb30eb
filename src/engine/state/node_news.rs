//! Events about nodes: connections, disconnections, and problems with connected nodes.

use std::collections::VecDeque;

use crate::core::machine::Machine;
use crate::core::machine::notes::Flaw;
use crate::core::quorum::{NodeSet, quorum};
use crate::core::request::{MAX_NODES, NodeId};
use crate::core::time::{NS_PER_MS, Now};

/// How often the nodes' problems are checked again while the restart guard excludes a node. In strict mode the guard
/// may end earlier than expected, as soon as the clocks of more nodes are known.
const GUARD_LOOK_NS: u64 = 1_000 * NS_PER_MS;

/// A change of a node's state to report. `note` describes the node's problem for an operator, and is empty if there is
/// none.
#[derive(Debug)]
pub(crate) enum News {
    /// The node connected, or disconnected for the reason in the note.
    Link { node: NodeId, is_up: bool, note: Box<str> },
    /// A problem with a connected node began or ended.
    Note { node: NodeId, note: Box<str> },
}

/// The changes of nodes that are yet to be reported, and the state that was last reported.
#[derive(Debug, Default)]
pub(crate) struct NodeNews {
    /// Nodes that connected or disconnected since the last report. One entry per node, so that the list stays bounded.
    changed: VecDeque<NodeId>,
    /// Nodes last reported as connected.
    up: NodeSet,
    /// The problem that was last reported for each node.
    flaws: [Option<Flaw>; MAX_NODES],
    /// The nodes' problems must be compared with the last report.
    is_stale: bool,
    /// When the nodes' problems must be checked again in any case, on the wait clock.
    due_mono_ns: Option<u64>,
}

impl NodeNews {
    /// A node connected or disconnected.
    pub(crate) fn link_changed(&mut self, node: NodeId) {
        if !self.changed.contains(&node) {
            self.changed.push_back(node);
        }
        self.is_stale = true;
    }

    /// Whether there is nothing to report.
    pub(crate) fn is_empty(&self) -> bool {
        self.changed.is_empty() && !self.is_stale
    }

    /// When the event loop must run although no descriptor is ready, on the wait clock.
    pub(crate) fn due_mono_ns(&self) -> Option<u64> {
        self.due_mono_ns
    }

    /// Marks the nodes' problems for another check if the periodic check is due.
    pub(crate) fn tick(&mut self, now: Now) {
        if self.due_mono_ns.is_some_and(|due| due <= now.mono_ns) {
            self.due_mono_ns = None;
            self.is_stale = true;
        }
    }

    /// The next change to report.
    pub(crate) fn next(&mut self, machine: &Machine, now: Now) -> Option<News> {
        let note = |node| machine.node_note(now, node).unwrap_or_default();
        while let Some(node) = self.changed.pop_front() {
            let is_up = machine.is_connected(node);
            if is_up == self.up.contains(node) {
                continue;
            }
            if is_up {
                self.up.insert(node);
                return Some(News::Link { node, is_up, note: Box::default() });
            }
            self.up.remove(node);
            self.flaws[node] = None;
            return Some(News::Link { node, is_up, note: note(node) });
        }
        // Problems are reported only while a quorum is connected. With fewer nodes, the restart guard cannot compare
        // their clocks, and nobody gets a lock anyway.
        if std::mem::take(&mut self.is_stale) && self.up.len() >= quorum(machine.node_count()) {
            for node in 0..machine.node_count() {
                let flaw = machine.flaw(now, node);
                if flaw != std::mem::replace(&mut self.flaws[node], flaw) {
                    self.is_stale = true;
                    return Some(News::Note { node, note: note(node) });
                }
            }
            let is_any_guarded = self.flaws.contains(&Some(Flaw::Guarded));
            self.due_mono_ns = is_any_guarded.then(|| now.mono_ns.saturating_add(GUARD_LOOK_NS));
        }
        None
    }
}
