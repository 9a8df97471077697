//! The files that keep a node from starting again. They are empty, so they fit on a full disk.

use std::io;

use super::directory::{Directory, OpenError, START_EMPTY};
use crate::formats_gen::{
    RETIRED_FILE, STOPPED_CONFLICT_FILE, STOPPED_COPIED_FILE, STOPPED_GAVE_WAY_FILE,
    STOPPED_REPLACED_FILE,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum StopFile {
    /// The leader lacks an entry that the node knows to be committed. This file only changes the
    /// reason for `Retired`. Without that file, it means nothing.
    Conflict,
    /// The node has lost entries that it had acknowledged.
    Retired,
    /// The command `recover` has replaced the node's cluster, and the new one is in use.
    Replaced,
    /// The node's recovery was abandoned, because the old cluster returned before the new one was
    /// in use. This has nothing to do with a leader that steps down.
    GaveWay,
    /// The node ran in two processes, on copies of one directory.
    Copied,
}

impl StopFile {
    pub const ALL: [StopFile; 5] = [
        StopFile::Conflict,
        StopFile::Retired,
        StopFile::Replaced,
        StopFile::GaveWay,
        StopFile::Copied,
    ];

    pub fn name(self) -> &'static str {
        match self {
            StopFile::Conflict => STOPPED_CONFLICT_FILE,
            StopFile::Retired => RETIRED_FILE,
            StopFile::Replaced => STOPPED_REPLACED_FILE,
            StopFile::GaveWay => STOPPED_GAVE_WAY_FILE,
            StopFile::Copied => STOPPED_COPIED_FILE,
        }
    }

    /// Return why the node has stopped, and what to do about it.
    pub fn reason(self) -> String {
        let undo = |other| {
            format!(
                "Delete the file {} in the data directory only if all nodes of the {other} \
                 cluster are stopped for good, and all leases that they granted have ended",
                self.name()
            )
        };
        match self {
            StopFile::Conflict => String::from(
                "the leader lacks log entries that this node knows to be committed, probably \
                 because another node's data directory was set back or damaged. The cluster may \
                 grant keys that are still held. Keep this node's data directory. Stop all nodes, \
                 and run the admin command `recover` on this one, although the others have a \
                 higher term. Give it your longest lease as --restart-grace, and --tokens-above. \
                 Set the other nodes' files aside before you start them. If your longest lease \
                 has already passed, replace this node instead",
            ),
            StopFile::Retired => format!(
                "this node has lost log entries that it had confirmed, probably because its data \
                 directory was set back to an older copy. It may have forgotten votes too, so it \
                 can't continue. {START_EMPTY}"
            ),
            StopFile::Replaced => format!(
                "this node's cluster was replaced by the command `recover`, and the new cluster \
                 is in use. To let this node join that cluster, move its data directory away and \
                 start it again. The recovery can be undone if it was a mistake. {}",
                undo("new")
            ),
            StopFile::GaveWay => format!(
                "this node was recovered with the command `recover`, but a node of the old \
                 cluster returned before the new cluster was in use, so this node gave way. If the \
                 old cluster has a leader, and its data is intact, move this node's data \
                 directory away and start it again, so that it joins, which discards any \
                 --tokens-above that you gave it. Otherwise, the recovery can continue. {}",
                undo("old")
            ),
            StopFile::Copied => format!(
                "this node ran in two processes at once, because its data directory was copied. \
                 Each may lack votes and writes that the other confirmed, so neither can continue. \
                 {START_EMPTY}"
            ),
        }
    }
}

pub fn write_stop_file(directory: &dyn Directory, file: StopFile) -> io::Result<()> {
    if file == StopFile::Retired && directory.list()?.contains(&STOPPED_CONFLICT_FILE.into()) {
        // A leftover would give this stop the wrong reason.
        directory.unlink(STOPPED_CONFLICT_FILE)?;
    }
    directory.create(file.name(), 0)?;
    directory.sync_directory()?;
    if file == StopFile::Conflict {
        directory.create(RETIRED_FILE, 0)?;
        directory.sync_directory()?;
    }
    Ok(())
}

/// Let the node start again. The directory must already belong to a new cluster.
pub fn remove_stop_files(directory: &dyn Directory) -> io::Result<()> {
    for name in directory
        .list()?
        .iter()
        .filter(|&name| StopFile::ALL.iter().any(|file| file.name() == name))
    {
        directory.unlink(name)?;
        directory.sync_directory()?;
    }
    Ok(())
}

pub fn refuse_if_stopped(directory: &dyn Directory) -> Result<(), OpenError> {
    let names = directory.list()?;
    let exists = |file: StopFile| names.iter().any(|name| name == file.name());
    let Some(file) = StopFile::ALL
        .into_iter()
        .find(|&file| exists(file) && (file != StopFile::Conflict || exists(StopFile::Retired)))
    else {
        return Ok(());
    };
    let state = if file == StopFile::Retired {
        "retired"
    } else {
        "stopped"
    };
    Err(OpenError::Unusable(format!(
        "data directory {} is {state}: {}",
        directory.label(),
        file.reason()
    )))
}
