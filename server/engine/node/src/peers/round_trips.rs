//! Measures the round trip to a peer.

use std::collections::VecDeque;

use super::frames::{BadFrame, Frame, put};
use crate::fields::Fields;
use crate::formats_gen::{ECHO_HEAD_BYTES, FRAME_ECHO, FRAME_ECHO_REPLY};

/// How many round trips are remembered. `RoundTrip::ns` is None until there are that many.
const SAMPLES: usize = 5;

/// The echoes between this node and one peer.
#[derive(Default)]
pub struct RoundTrip {
    /// The latest round trips, newest first.
    samples_ns: VecDeque<u64>,
    /// The round trip between the peer and its nearest majority, or 0 if it is unknown.
    pub peer_to_majority_ns: u64,
}

impl RoundTrip {
    /// The shortest of the latest round trips, so that a pause of either node doesn't count.
    pub fn ns(&self) -> Option<u64> {
        self.samples_ns
            .iter()
            .copied()
            .min()
            .filter(|_| self.samples_ns.len() == SAMPLES)
    }

    /// The shorter of the last two round trips, which shows a change sooner than `ns`. A node
    /// derives its timeout extension (`extra_ms`) from these.
    pub fn recent_ns(&self) -> Option<u64> {
        Some(*self.samples_ns.front()?.min(self.samples_ns.get(1)?))
    }

    /// Add the frame that begins a measurement to `out`.
    pub fn ask(out: &mut Vec<u8>, now: u64, to_majority_ns: u64) {
        put(
            out,
            FRAME_ECHO,
            &[&now.to_be_bytes(), &to_majority_ns.to_be_bytes()],
        );
    }

    /// Add the reply to an echo to `out`, or take a reply and return when its echo was sent.
    pub fn receive(
        &mut self,
        Frame { kind, body }: Frame,
        out: &mut Vec<u8>,
        now: u64,
    ) -> Result<Option<u64>, BadFrame> {
        let mut fields = Fields(body);
        let Some((sent_ns, to_majority_ns)) = fields
            .u64()
            .zip(fields.u64())
            .filter(|_| fields.0.is_empty())
        else {
            return Err(BadFrame(format!(
                "an echo must have {ECHO_HEAD_BYTES} bytes (got {})",
                body.len()
            )));
        };
        if kind == FRAME_ECHO {
            self.peer_to_majority_ns = to_majority_ns;
            put(out, FRAME_ECHO_REPLY, &[body]);
            return Ok(None);
        }
        self.samples_ns.push_front(now.saturating_sub(sent_ns));
        self.samples_ns.truncate(SAMPLES);
        Ok(Some(sent_ns))
    }
}

/// Return the time in which a majority answers a node, or 0 if too few peers are measured.
pub fn of_majority(mut round_trips_ns: Vec<u64>, slots: usize) -> u64 {
    round_trips_ns.sort_unstable();
    // The node itself completes the quorum.
    let peers_needed = slots / 2;
    if peers_needed == 0 {
        return 0;
    }
    round_trips_ns.get(peers_needed - 1).copied().unwrap_or(0)
}
