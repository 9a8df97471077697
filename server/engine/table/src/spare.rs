//! Keeps a bounded number of emptied buffers, so that steady traffic needs no allocations.

use crate::queues::Queue;
use crate::sharing::Holders;

/// The most queues that are kept, and also the most lists of holders.
const QUEUES_MAX: usize = 512;
const LARGE_REPLIES_MAX: usize = 64;
/// A reply buffer of up to this capacity stays with its connection.
const SMALL_REPLIES_BYTES: usize = 4096;
/// Enough for the replies to all requests that a connection can send in one turn.
const LARGE_REPLIES_BYTES: usize = 1 << 16;

#[derive(Default)]
pub struct BufferPool {
    /// The connection of each run in a batch.
    pub run_links: Vec<u32>,
    queues: Vec<Queue>,
    holders: Vec<Holders>,
    large_replies: Vec<Vec<u8>>,
}

impl BufferPool {
    pub fn take_queue(&mut self) -> Queue {
        self.queues.pop().unwrap_or_default()
    }

    /// Keep an empty queue for reuse.
    pub fn keep_queue(&mut self, queue: Queue) {
        if self.queues.len() < QUEUES_MAX {
            self.queues.push(queue);
        }
    }

    pub fn take_holders(&mut self) -> Holders {
        self.holders.pop().unwrap_or_default()
    }

    /// Keep an empty list of holders for reuse.
    pub fn keep_holders(&mut self, holders: Holders) {
        if self.holders.len() < QUEUES_MAX {
            self.holders.push(holders);
        }
    }

    /// Give a connection a reply buffer if it has none.
    pub fn lend_replies(&mut self, out: &mut Vec<u8>) {
        if out.capacity() == 0 {
            *out = self.large_replies.pop().unwrap_or_default();
        }
    }

    /// Empty a connection's reply buffer, and take the buffer away if it is large.
    pub fn clear_replies(&mut self, out: &mut Vec<u8>) {
        out.clear();
        if out.capacity() > SMALL_REPLIES_BYTES {
            let large = std::mem::take(out);
            if self.large_replies.len() < LARGE_REPLIES_MAX
                && large.capacity() <= LARGE_REPLIES_BYTES
            {
                self.large_replies.push(large);
            }
        }
    }
}
