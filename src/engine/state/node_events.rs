//! Events about nodes: connections, disconnections, and problems with connected nodes.

use std::collections::VecDeque;

use crate::core::machine::notes::NodeProblem;
use crate::core::quorum::{NodeSet, quorum};
use crate::core::request::{MAX_NODES, NodeId};
use crate::core::router::Router;
use crate::core::time::{NS_PER_MS, Now};

/// While the restart guard excludes a node from the quorum, the nodes are checked at this interval for problems that
/// have begun or ended. A periodic check is needed because the strict restart guard may admit the node earlier than
/// expected, as soon as the clocks of more nodes are known.
const GUARD_LOOK_NS: u64 = 1_000 * NS_PER_MS;

/// A change of a node's state that is to be reported as an event. `note` describes the node's problem for an operator,
/// and is empty if the node has no problem.
#[derive(Debug)]
pub(crate) enum NodeEvent {
    /// The connection to the node was established or lost. If it was lost, `note` gives the reason.
    Link { node: NodeId, is_up: bool, note: Box<str> },
    /// A problem with a connected node began or ended.
    Note { node: NodeId, note: Box<str> },
}

/// Produces the event-loop API's events about nodes: connections, disconnections and problems. It remembers what was
/// last reported about each node, so that only changes cause an event.
#[derive(Debug, Default)]
pub(crate) struct NodeEvents {
    /// Nodes that connected or disconnected since the last report. One entry per node, so that the list stays bounded.
    changed: VecDeque<NodeId>,
    /// The nodes that are connected according to the events reported so far.
    up: NodeSet,
    /// The problem that was last reported for each node.
    problems: [Option<NodeProblem>; MAX_NODES],
    /// Whether the nodes' problems may have changed, so that they must be compared with those that were last reported.
    is_stale: bool,
    /// When the next periodic check for changes in the nodes' problems is due, on the wait clock. `None`: no check is
    /// planned. These checks run only while the restart guard excludes a node from the quorum.
    due_mono_ns: Option<u64>,
}

impl NodeEvents {
    /// Records that the connection to a node was established or lost.
    pub(crate) fn record_link_change(&mut self, node: NodeId) {
        if !self.changed.contains(&node) {
            self.changed.push_back(node);
        }
        self.is_stale = true;
    }

    /// Returns true if no event about a node is pending. False means only that there may be one: a node may turn out to
    /// be in the state that was last reported.
    pub(crate) fn is_empty(&self) -> bool {
        self.changed.is_empty() && !self.is_stale
    }

    /// When the next periodic check of the nodes' problems is due, on the wait clock. The event loop must run at that
    /// time even if no descriptor is ready.
    pub(crate) fn due_mono_ns(&self) -> Option<u64> {
        self.due_mono_ns
    }

    /// Runs the timer for the periodic check of whether a node's problem has begun or ended. If the timer has expired,
    /// the check is made when the program next fetches an event about nodes.
    pub(crate) fn tick(&mut self, now: Now) {
        if self.due_mono_ns.is_some_and(|due| due <= now.mono_ns) {
            self.due_mono_ns = None;
            self.is_stale = true;
        }
    }

    /// Returns the next change of a node's state, and records it as reported. Connections and disconnections come
    /// before changes in the problems of connected nodes.
    pub(crate) fn next(&mut self, router: &Router, now: Now) -> Option<NodeEvent> {
        let note = |node| router.node_note(now, node).unwrap_or_default();
        while let Some(node) = self.changed.pop_front() {
            let is_up = router.is_connected(now, node);
            if is_up == self.up.contains(node) {
                continue;
            }

            if is_up {
                self.up.insert(node);
                return Some(NodeEvent::Link { node, is_up, note: Box::default() });
            }
            self.up.remove(node);
            self.problems[node] = None;
            return Some(NodeEvent::Link { node, is_up, note: note(node) });
        }

        // Problems of connected nodes are reported only while a quorum of nodes is connected. With fewer nodes, the
        // restart guard cannot compare the nodes' clocks, and no lock can be acquired anyway.
        let was_stale = std::mem::take(&mut self.is_stale);
        if was_stale && self.up.len() >= quorum(router.node_count()) {
            for node in 0..router.node_count() {
                let problem = router.node_problem(now, node);
                if problem != self.problems[node] {
                    self.problems[node] = problem;
                    self.is_stale = true;
                    return Some(NodeEvent::Note { node, note: note(node) });
                }
            }

            let is_any_guarded = self.problems.contains(&Some(NodeProblem::Guarded));
            self.due_mono_ns = is_any_guarded.then(|| now.mono_ns.saturating_add(GUARD_LOOK_NS));
        }
        None
    }
}
