//! Cluster membership: the voters and their slots.
//!
//! A *slot* is a position in the cluster's list of addresses. A node id belongs to a data
//! directory, so a node that has lost its disk returns to its slot as a different node. A
//! configuration takes effect when its entry is appended, and is undone if that entry is truncated.

use crate::fields::Fields;
use crate::formats_gen::{CLUSTER_ID_BYTES, MEMBER_HEAD_BYTES};

/// A slot and the id of the node in it.
pub type Member = (u8, u64);

/// The cluster's voters. Empty if the node hasn't joined a cluster yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Configuration {
    pub cluster_id: Vec<u8>,
    /// Sorted by slot.
    pub members: Vec<Member>,
    /// The fixed number of slots. One is vacant between a `REMOVE` and its `ADD`.
    pub slots: usize,
}

impl Configuration {
    /// Return the node ids of all voters, in ascending order.
    pub fn voters(&self) -> Vec<u64> {
        let mut voters: Vec<u64> = self.members.iter().map(|&(_, node)| node).collect();
        voters.sort_unstable();
        voters.dedup();
        voters
    }

    /// The size of a quorum. Vacant slots don't count.
    pub fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    pub fn holder(&self, slot: u8) -> Option<u64> {
        self.members
            .iter()
            .rfind(|&&(other, _)| other == slot)
            .map(|&(_, node)| node)
    }

    pub fn slot_of(&self, node: u64) -> Option<u8> {
        self.members
            .iter()
            .find(|&&(_, other)| other == node)
            .map(|&(slot, _)| slot)
    }

    pub fn without(&self, member: Member) -> Self {
        let mut changed = self.clone();
        changed.members.retain(|&other| other != member);
        changed
    }

    pub fn with_member(&self, (slot, node): Member) -> Result<Self, String> {
        if self.holder(slot).is_some() || self.slot_of(node).is_some() {
            return Err(format!(
                "slot {slot} or node {node} is already in the configuration"
            ));
        }
        let mut changed = self.clone();
        changed.members.push((slot, node));
        changed.members.sort_unstable();
        Ok(changed)
    }
}

pub fn encode_members(members: &[Member]) -> Vec<u8> {
    members
        .iter()
        .flat_map(|&(slot, node)| [slot].into_iter().chain(node.to_be_bytes()))
        .collect()
}

/// Decode as many whole members as `data` has.
pub fn decode_members(data: &[u8]) -> Vec<Member> {
    let mut fields = Fields(data);
    std::iter::from_fn(|| Some((fields.u8()?, fields.u64()?))).collect()
}

/// Decode the payload of a `REMOVE` or `ADD` entry.
pub fn decode_member(payload: &[u8]) -> Result<Member, String> {
    if payload.len() != MEMBER_HEAD_BYTES {
        return Err(format!(
            "a member must have {MEMBER_HEAD_BYTES} bytes (got {})",
            payload.len()
        ));
    }
    Ok(decode_members(payload)[0])
}

/// Encode the payload of a cluster's first entry. Every slot must be filled.
pub fn encode_founding(configuration: &Configuration, version: u8) -> Vec<u8> {
    let Configuration {
        cluster_id,
        members,
        slots,
    } = configuration;
    assert!(
        members
            .iter()
            .map(|&(slot, _)| usize::from(slot))
            .eq(0..*slots),
        "{members:?} don't fill {slots} slots"
    );
    assert_eq!(cluster_id.len(), CLUSTER_ID_BYTES);
    let version = if version > 1 { &[version][..] } else { &[] };
    [cluster_id, &encode_members(members), version].concat()
}

/// Return the state machine's version from a cluster's first entry.
pub fn founding_version(payload: &[u8]) -> u8 {
    split_version(payload).1
}

/// Split off the version byte that follows the members. Version 1 has no such byte.
fn split_version(payload: &[u8]) -> (&[u8], u8) {
    match payload {
        [rest @ .., version]
            if rest
                .len()
                .checked_sub(CLUSTER_ID_BYTES)
                .is_some_and(|members_bytes| members_bytes % MEMBER_HEAD_BYTES == 0) =>
        {
            (rest, *version)
        }
        _ => (payload, 1),
    }
}

pub fn decode_founding(payload: &[u8]) -> Result<Configuration, String> {
    let (payload, _) = split_version(payload);
    let parts = payload
        .split_at_checked(CLUSTER_ID_BYTES)
        .filter(|(_, rest)| rest.len() % MEMBER_HEAD_BYTES == 0);
    let Some((cluster_id, rest)) = parts else {
        return Err(format!(
            "a founding entry of {} bytes doesn't contain a whole number of members",
            payload.len()
        ));
    };
    let mut members = decode_members(rest);
    members.sort_unstable();
    Ok(Configuration {
        cluster_id: cluster_id.into(),
        slots: members.len(),
        members,
    })
}

/// The configurations in a log, each with the index of the entry that introduced it.
pub struct History {
    /// Oldest first, and never empty: the first is the configuration at the log's base.
    steps: Vec<(u64, Configuration)>,
    /// The voters of the last step, cached.
    voters: Vec<u64>,
}

impl History {
    pub fn new(base_index: u64, base: Configuration) -> Self {
        History {
            voters: base.voters(),
            steps: vec![(base_index, base)],
        }
    }

    pub fn steps(&self) -> &[(u64, Configuration)] {
        &self.steps
    }

    /// The current configuration, even if it isn't committed yet.
    pub fn now(&self) -> &Configuration {
        &self.steps[self.steps.len() - 1].1
    }

    /// The index at which the current configuration began, or the log's base if that is later.
    pub fn changed_at(&self) -> u64 {
        self.steps[self.steps.len() - 1].0
    }

    /// The current voters, in ascending order.
    pub fn voters(&self) -> &[u64] {
        &self.voters
    }

    pub fn was_member(&self, node: u64) -> bool {
        self.steps
            .iter()
            .any(|(_, configuration)| configuration.slot_of(node).is_some())
    }

    /// Return the configuration that is in effect after entry `index`.
    pub fn at(&self, index: u64) -> &Configuration {
        &self
            .steps
            .iter()
            .rfind(|(begun, _)| *begun <= index)
            .expect("an index that isn't compacted")
            .1
    }

    pub fn push(&mut self, index: u64, configuration: Configuration) {
        self.voters = configuration.voters();
        self.steps.push((index, configuration));
    }

    /// Undo the changes at or after `index`.
    pub fn truncate(&mut self, index: u64) {
        while self.steps.len() > 1 && self.changed_at() >= index {
            self.steps.pop();
        }
        self.voters = self.now().voters();
    }

    pub fn compact(&mut self, index: u64) {
        let configuration = self.at(index).clone();
        self.steps.retain(|(begun, _)| *begun > index);
        self.steps.insert(0, (index, configuration));
    }
}

/// Return the largest n such that at least `majority` of the values are n or greater.
pub fn majority_of(values: impl Iterator<Item = u64> + Clone, majority: usize) -> u64 {
    // There are at most five values, so this is faster than allocating a list to sort.
    let reached = values
        .clone()
        .filter(|&value| values.clone().filter(|&other| other >= value).count() >= majority);
    reached.max().expect("at least a majority of values")
}
