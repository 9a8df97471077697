//! The clusters that a recovered cluster has replaced.

use crate::fields::Fields;
use crate::formats_gen::{CLUSTER_ID_BYTES, REPLACED_MAX};

type ClusterId = [u8; CLUSTER_ID_BYTES];

/// The predecessors of one cluster. The default is the record of a cluster that has none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Succession {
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

    pub fn encode(&self) -> Vec<u8> {
        let counts = [self.ousted.len() as u8, self.pending.len() as u8];
        [&self.cluster_id[..], &counts, self.ousted.as_flattened(), self.pending.as_flattened()].concat()
    }

    /// Read a record from the start of `data`.
    pub fn decode(data: &[u8]) -> Result<Self, String> {
        let mut fields = Fields(data);
        let (cluster_id, [ousted, pending]) =
            fields.array().zip(fields.array()).ok_or("the list of replaced clusters is cut short")?;
        let mut ids = |count: u8| (0..count).map(|_| fields.array()).collect::<Option<Vec<_>>>();
        match (ids(ousted), ids(pending)) {
            (Some(ousted), Some(pending)) if ousted.len() + pending.len() <= REPLACED_MAX => {
                Ok(Succession { cluster_id, ousted, pending })
            }
            _ => Err("the list of replaced clusters has a wrong length".into()),
        }
    }
}
