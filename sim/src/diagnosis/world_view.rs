//! The state of the world at a moment, as far as pictures show it.

use crate::event::SimTime;

/// State of a node. If several apply, the first one in this list is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeCondition {
    /// There is no process.
    Down,
    /// The process is frozen.
    Frozen,
    /// The process runs, but other nodes or its storage do not accept it any more.
    Fenced,
    /// The node and some other node cannot reach each other in at least one direction.
    CutOff,
    Up,
}

impl NodeCondition {
    pub const ALL: [NodeCondition; 5] = [
        NodeCondition::Up,
        NodeCondition::CutOff,
        NodeCondition::Frozen,
        NodeCondition::Fenced,
        NodeCondition::Down,
    ];

    /// Name of the state in texts and pictures.
    pub fn name(self) -> &'static str {
        match self {
            NodeCondition::Down => "down",
            NodeCondition::Frozen => "frozen",
            NodeCondition::Fenced => "fenced",
            NodeCondition::CutOff => "cut off",
            NodeCondition::Up => "up",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeView {
    pub condition: NodeCondition,
    /// True if the node believes that it leads.
    pub is_leader: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WorldView {
    /// States of the nodes, from node 1 on.
    pub nodes: Vec<NodeView>,
    /// The node that each client uses; 0 if none.
    pub clients: Vec<u64>,
}

/// A time during which something did not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeSpan<T> {
    pub from: SimTime,
    pub to: SimTime,
    pub value: T,
}

/// The times between two moments during which the result of `select` did not change.
pub fn spans<T: Copy + PartialEq>(
    views: &[(SimTime, WorldView)],
    (from, to): (SimTime, SimTime),
    select: impl Fn(&WorldView) -> Option<T>,
) -> Vec<TimeSpan<T>> {
    let mut spans: Vec<TimeSpan<T>> = Vec::new();
    for (index, (at, view)) in views.iter().enumerate() {
        let next = views.get(index + 1).map_or(to, |(next, _)| *next).min(to);
        let (Some(value), true) = (select(view), next > from && *at < to) else { continue };
        match spans.last_mut() {
            Some(last) if last.value == value && last.to == *at => last.to = next,
            _ => spans.push(TimeSpan { from: (*at).max(from), to: next, value }),
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::ms;

    #[test]
    fn unchanged_states_are_merged_into_one_span() {
        let view = |node| WorldView { nodes: Vec::new(), clients: vec![node] };
        let views = [(ms(10), view(1)), (ms(20), view(1)), (ms(30), view(2))];
        let client = |view: &WorldView| view.clients.first().copied();
        let span = |from, to, value| TimeSpan { from: ms(from), to: ms(to), value };
        let all = spans(&views, (ms(0), ms(50)), client);
        assert_eq!(all, [span(10, 30, 1), span(30, 50, 2)]);
        let part = spans(&views, (ms(15), ms(25)), client);
        assert_eq!(part, [span(15, 25, 1)]);
        assert!(spans(&views, (ms(0), ms(50)), |_| None::<u8>).is_empty());
    }
}
