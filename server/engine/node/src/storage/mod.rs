//! A node's durable state: its write-ahead log, its snapshot and its identity, in one directory.
//!
//! [`store::Store`] writes them, and states their invariants. At a start, [`wal`] replays the log
//! and `recovery` checks that nothing is missing, before `store/opening.rs` repairs the rest.
//! [`reader`] reads entries back for other threads. All I/O goes through [`directory::Directory`].
//! spec/FORMATS.md has the byte layouts.
//!
//! # The files
//!
//! - `identity`: the node's id, its cluster's id, a random *log id*, and whether a log must exist.
//! - `wal-NUMBER`: a *segment* of the log. It is created at its full size, filled with zeros.
//! - `spare`: the next segment, created ahead of time.
//! - `snapshot-INDEX-CRC`: a snapshot. It counts only while the log's last *mark* names it. A mark
//!   is a record with the snapshot's Raft metadata and its file's size and CRC.
//! - `torn-SEGMENT-OFFSET`: a copy of what a torn write left. Only its name is ever read.
//! - `NAME.tmp`: a file that is being written.
//! - The files of [`replaced`] and [`stop_files`].
//!
//! A segment holds *groups*. A group is one group commit: a header and some records, padded to
//! whole sectors of 4,096 bytes. A record is an entry, a hard state (term and vote) or a mark. Each
//! ends with the *chain*, a CRC that continues from the previous record's. The log is only appended
//! to: an entry's record supersedes all earlier ones with the same or a higher index. The commit
//! index is not stored.
//!
//! # What the disk must do
//!
//! - What was synced survives a power failure: a file's bytes after `sync`, and its name after
//!   `sync_directory`. A rename is atomic.
//! - A write harms no sector but its own. Until the sync, its sectors may reach the disk in any
//!   order, in part or not at all, and the bytes that it changes may hold anything.
//! - Writing the bytes that a sector already has doesn't harm them, even if the power fails. Each
//!   start relies on this, because it rewrites the last group, which may have been acknowledged.
//!
//! # The order of writes, and what a crash leaves
//!
//! Raft hears that a save is synced only after `Store::write` has returned. So a crash in any of
//! these steps loses nothing that this node has acknowledged. Most writes need only step 3.
//!
//! 1. With a snapshot from the leader: write its temporary file, sync it, rename it, and sync the
//!    directory. A crash leaves a file that no mark names, which the next start deletes.
//! 2. If the group doesn't fit: rename the synced spare to the next segment, and sync the
//!    directory. A crash leaves a spare or an empty segment, which the next start deletes.
//! 3. Write the group, and sync the segment. A crash leaves a *torn write*, of which the next start
//!    keeps the records before the first bad one: none, some or all. So a record is atomic, but a
//!    save is not, and unacknowledged entries may survive. Each save's hard state comes first, then
//!    its mark, then its entries, so no entry survives without its term.
//! 4. After step 2: write the *closing marker* into the previous segment's last sector, and sync
//!    it. It says that a later segment has data. After a crash, the group is whole, and the next
//!    start writes the marker.
//! 5. After step 1: delete the previous snapshot and the earlier segments. Until a sync, a crash
//!    may bring any of them back. The next start deletes that snapshot and the segments before a
//!    gap in the numbers. It replays the others, whose entries the new mark then discards.
//! 6. With the node's first entry or snapshot: record in `identity` that a log exists, replacing
//!    the file as in step 1. After a crash, the next start does that.
//!
//! The node's own snapshots take the same steps in three calls: `stage_snapshot` writes the file,
//! `mark_snapshot` logs the mark and deletes the previous file, and `drop_through` deletes segments
//! that the snapshot covers. Until the mark is synced, the previous snapshot and its log are whole.
//!
//! # Torn write or damage?
//!
//! Each group is synced before the next is written, so a valid header proves that all earlier
//! groups were once whole. A start therefore looks for the last valid header. A client's bytes
//! can't pass for one, because a header contains the log id, which never leaves the node.
//!
//! - A bad header or record *before* it is damage to data that may have been acknowledged, and the
//!   node refuses to start. It also refuses if that header's segment has a closing marker, if the
//!   identity or the marked snapshot is bad or missing, or if there is a gap between the snapshot
//!   and the entries. The padding before that header holds nothing, and is ignored.
//! - Anything bad *after* it is taken for a torn write. The log ends before the first bad record,
//!   and the operator gets a note. The torn bytes stay where they are: the log continues in a new
//!   segment, whose first header says where the previous one ends. That segment and the copy need
//!   free space, so the spare is deleted first. It can't be reused, because it may be unfinished.
//!   If space is still short, the new segment gets a half or a quarter of the usual size.
//!
//! A start then syncs what it has read, and appends a group. From then on, damage to the recovered
//! data lies before the last header. If a start crashes, the next one repeats its work.
//!
//! # When a start can't tell
//!
//! In these cases, the node starts without entries or a vote that it may have acknowledged:
//!
//! - The last group was synced, and damaged later. That looks like a torn write, even after a clean
//!   stop, which writes nothing to the log.
//! - Damage has destroyed every header from some group to the end of the last segment. Those groups
//!   look like one torn write. If they read as zeros, there is not even a note. A start does
//!   notice if that segment has no header left, by the previous segment's closing marker or, if
//!   there is no such segment, because the whole log is missing.
//! - The whole directory was set back to an older copy.
//!
//! A leader that still has the node's match index notices lost entries, and makes it stop for good
//! (`StopFile::Retired`). If the node votes first, its peers may notice the harm
//! (`StopFile::Conflict`, `cluster::comparisons`). A single server has no peers to notice a loss,
//! so it pauses grants after every torn write (`cluster::founding::paused_after_cut`).

pub mod directory;
pub mod identity;
pub mod names;
pub mod overlay_directory;
pub mod reader;
pub mod records;
mod recovery;
pub mod replaced;
mod segment;
pub mod stop_files;
pub mod store;
#[cfg(test)]
mod tests;
pub mod wal;
