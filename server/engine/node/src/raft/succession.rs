//! The clusters that a recovered cluster has replaced.
//!
//! After a quorum is lost for good, `recover` creates a *successor* with a new cluster id from one
//! node's data. Nodes store this record and exchange it in handshakes, so that returning nodes of a
//! predecessor stop.

use crate::fields::Fields;
use crate::formats_gen::{CLUSTER_ID_BYTES, REPLACED_MAX};

type ClusterId = [u8; CLUSTER_ID_BYTES];

/// The predecessors of one cluster. The default is the record of a cluster that has none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Succession {
    /// The successor. The record says nothing about a node of any other cluster.
    pub cluster_id: ClusterId,
    /// The predecessors whose nodes must stop, because a successor is in use.
    pub ousted: Vec<ClusterId>,
    /// The predecessors that may still return.
    pub pending: Vec<ClusterId>,
}

impl Succession {
    /// Return the record as it is once the successor is in use.
    pub fn in_use(&self) -> Self {
        Succession {
            cluster_id: self.cluster_id,
            ousted: [&self.ousted[..], &self.pending].concat(),
            pending: Vec::new(),
        }
    }

    /// Return the record of a cluster that is recovered from a node with this record. The oldest
    /// predecessors are forgotten, because the list must fit into a handshake frame.
    pub fn followed_by(mut self, replaced: ClusterId, successor: ClusterId) -> Self {
        self.pending.push(replaced);
        self.pending
            .drain(..self.pending.len().saturating_sub(REPLACED_MAX));
        self.ousted
            .drain(..(self.ousted.len() + self.pending.len()).saturating_sub(REPLACED_MAX));
        Succession {
            cluster_id: successor,
            ..self
        }
    }

    /// Return what a stored record says about a node's cluster. An interrupted `recover` leaves the
    /// record of a successor that was never created.
    pub fn of_cluster(mut self, cluster_id: &[u8]) -> Self {
        if self.cluster_id == cluster_id {
            return self;
        }
        match self.pending.pop() {
            Some(own) if own == cluster_id && self.ousted.len() + self.pending.len() > 0 => {
                Succession {
                    cluster_id: own,
                    ..self
                }
            }
            _ => Succession::default(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let counts = [self.ousted.len() as u8, self.pending.len() as u8];
        [
            &self.cluster_id[..],
            &counts,
            self.ousted.as_flattened(),
            self.pending.as_flattened(),
        ]
        .concat()
    }

    /// Read a record from the start of `data`.
    pub fn decode(data: &[u8]) -> Result<Self, String> {
        let mut fields = Fields(data);
        let (cluster_id, [ousted, pending]) = fields
            .array()
            .zip(fields.array())
            .ok_or("the list of replaced clusters is cut short")?;
        let mut ids = |count: u8| {
            (0..count)
                .map(|_| fields.array())
                .collect::<Option<Vec<_>>>()
        };
        match (ids(ousted), ids(pending)) {
            (Some(ousted), Some(pending)) if ousted.len() + pending.len() <= REPLACED_MAX => {
                Ok(Succession {
                    cluster_id,
                    ousted,
                    pending,
                })
            }
            _ => Err("the list of replaced clusters has a wrong length".into()),
        }
    }
}
