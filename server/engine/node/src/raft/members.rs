//! Decides when the leader replaces a silent voter with a learner.
//!
//! That takes two entries: `REMOVE` vacates the slot, and `ADD` fills it. Both need an active
//! learner that has all committed entries. `REMOVE` also needs an active quorum of the remaining
//! voters.

use super::configuration::encode_members;
use super::messages::{ADD, REMOVE};
use super::progress::{Progress, State, find};
use super::state::NodeState;

/// Return the kind and payload of the next membership change, if one is due.
pub fn next_change(node: &NodeState, peers: &[Progress]) -> Option<(u8, Vec<u8>)> {
    let voters = node.history.voters();
    let is_recently_active = |other: u64| {
        other == node.node_id
            || find(peers, other)
                .is_some_and(|peer| peer.is_recently_active(node.now_ns, &node.timing))
    };
    let is_gone = |other| {
        find(peers, other).is_some_and(|peer| node.now_ns - peer.heard_ns >= node.timing.replace_ns)
    };
    peers.iter().find_map(|peer| {
        let (learner, slot) = (peer.node_id, peer.slot?);
        if voters.contains(&learner)
            || !is_recently_active(learner)
            || peer.state != State::Replicate
            || peer.matched < node.commit
        {
            return None;
        }
        let Some(holder) = node.configuration().holder(slot) else {
            return Some((ADD, encode_members(&[(slot, learner)])));
        };
        let others = voters.iter().filter(|&&voter| voter != holder);
        let is_majority_heard = others
            .clone()
            .filter(|&&other| is_recently_active(other))
            .count()
            > others.count() / 2;
        (is_majority_heard && is_gone(holder)).then(|| (REMOVE, encode_members(&[(slot, holder)])))
    })
}
