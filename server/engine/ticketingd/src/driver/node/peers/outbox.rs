//! What waits for room on the bulk connection to a peer: entries, and the file of a snapshot.
//!
//! Frames are encoded only while there is room, and payloads that the log has evicted are read from
//! the disk only when their turn has come. A follower that lags therefore costs little memory.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use mio::Waker;
use ticketing_node::cluster::values::File;
use ticketing_node::formats_gen::FRAME_CHUNK;
use ticketing_node::peers::frames;
use ticketing_node::raft::messages::{
    Body, Entry, InstallSnapshot, Message, Snapshot, size_of_all,
};
use ticketing_node::storage::reader::Reader;

use super::channel::Channel;
use crate::driver::os::threads::{Task, Worker};

const CHUNK_BYTES: usize = 64 << 10;
/// The most frames that one call sends, so that a fast peer can't keep the event loop from its
/// other work.
const FRAMES_PER_CALL: usize = 16;
/// What an `Append` counts for apart from its entries.
const MESSAGE_BYTES: usize = 64;

/// A file that is being sent.
struct Upload {
    term: u64,
    snapshot: Snapshot,
    file: File,
    /// How many bytes of the file have been sent.
    at: usize,
}

/// Says that the entries from the index `first` on can't be read, and why.
pub struct Unreadable {
    pub first: u64,
    pub error: io::Error,
}

pub struct Outbox {
    appends: VecDeque<Message>,
    /// The size of `appends`.
    pub bytes: usize,
    /// Fetches the evicted payloads of the first `Append`.
    reading: Option<Task<Result<Vec<Entry>, Unreadable>>>,
    upload: Option<Upload>,
    reader: Reader,
    worker: Worker,
    waker: Arc<Waker>,
}

fn entries_of(message: &mut Message) -> &mut [Entry] {
    match &mut message.body {
        Body::Append(append) => &mut append.entries,
        _ => &mut [],
    }
}

impl Outbox {
    pub fn new(reader: Reader, worker: Worker, waker: Arc<Waker>) -> Self {
        Outbox {
            appends: VecDeque::new(),
            bytes: 0,
            reading: None,
            upload: None,
            reader,
            worker,
            waker,
        }
    }

    pub fn add(&mut self, mut append: Message) {
        self.bytes += MESSAGE_BYTES + size_of_all(entries_of(&mut append));
        self.appends.push_back(append);
    }

    /// Begin to send a snapshot, unless it is being sent already. This cancels an older one.
    pub fn add_snapshot(
        &mut self,
        bulk: &mut Channel,
        term: u64,
        offer: &InstallSnapshot,
        file: File,
    ) {
        if self
            .upload
            .as_ref()
            .is_none_or(|sent| (&sent.snapshot, sent.term) != (&offer.snapshot, term))
        {
            bulk.write(|out| frames::encode_snapshot(out, term, offer, file.len() as u64));
            self.upload = Some(Upload {
                term,
                snapshot: offer.snapshot.clone(),
                file,
                at: 0,
            });
        }
    }

    /// Whether `send` has something to do if the connection has room.
    pub fn is_ready(&self) -> bool {
        self.reading.is_none() && (self.upload.is_some() || !self.appends.is_empty())
    }

    /// Send frames while the connection has room.
    pub fn send(&mut self, bulk: &mut Channel) -> Result<(), Unreadable> {
        for _ in 0..FRAMES_PER_CALL {
            if !self.has_payloads()? || bulk.is_full {
                break;
            }
            if let Some(mut append) = self.appends.pop_front() {
                self.bytes -= MESSAGE_BYTES + size_of_all(entries_of(&mut append));
                bulk.queue(|out| frames::encode(out, &append));
                if bulk.unsent_bytes() >= CHUNK_BYTES {
                    bulk.send_queued();
                }
            } else if let Some(Upload { file, at, .. }) = &mut self.upload {
                let chunk = &file[*at..file.len().min(*at + CHUNK_BYTES)];
                bulk.write(|out| frames::put(out, FRAME_CHUNK, &[chunk]));
                *at += chunk.len();
                self.upload.take_if(|upload| upload.at == upload.file.len());
            } else {
                break;
            }
        }
        bulk.send_queued();
        Ok(())
    }

    /// Return whether the first `Append` can be encoded. If it can't, its payloads are being read.
    fn has_payloads(&mut self) -> Result<bool, Unreadable> {
        let Some(entries) = self.appends.front_mut().map(entries_of) else {
            return Ok(true);
        };
        let mut evicted = entries
            .iter()
            .filter(|entry| entry.payload.cached().is_none())
            .map(|entry| entry.index);
        let Some(first) = evicted.next() else {
            return Ok(true);
        };
        let last = evicted.next_back().unwrap_or(first);
        let reading = self.reading.get_or_insert_with(|| {
            let reader = self.reader.clone();
            let read = move || {
                reader
                    .read_entries(first, last, usize::MAX)
                    .map_err(|error| Unreadable { first, error })
            };
            self.worker.task(&self.waker, read)
        });
        let Some(result) = reading.result() else {
            return Ok(false);
        };
        self.reading = None;
        for (entry, read) in entries
            .iter_mut()
            .skip_while(|entry| entry.index < first)
            .zip(result?)
        {
            if (read.index, read.term) != (entry.index, entry.term) {
                let text = format!("entry {} is no longer in the log", entry.index);
                let error = io::Error::new(ErrorKind::NotFound, text);
                return Err(Unreadable { first, error });
            }
            entry.payload = read.payload;
        }
        Ok(true)
    }
}
