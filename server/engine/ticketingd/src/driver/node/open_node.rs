//! Creates a node from its data directory.

use std::path::Path;
use std::sync::Arc;

use ticketing_node::cluster::node::{ClusterNode, NodeEnvironment};
use ticketing_node::cluster::snapshot_file;
use ticketing_node::cluster::successor::stored_succession;
use ticketing_node::cluster::values::{NodeSettings, SnapshotPolicy};
use ticketing_node::explain;
use ticketing_node::formats_gen::{IDENTITY_FILE, SETTING_ASIDE_FILE};
use ticketing_node::logger::{Level, Logger};
use ticketing_node::raft::configuration::{Configuration, founding_version};
use ticketing_node::raft::messages::{Entry, FOUND, NOOP};
use ticketing_node::storage::directory::{Directory, KEEP_NEWER, OpenError};
use ticketing_node::storage::overlay_directory::OverlayDirectory;
use ticketing_node::storage::stop_files::refuse_if_stopped;
use ticketing_node::storage::store::{Opened, Sizes, Store};
use ticketing_table::table::TABLE_VERSION;

use super::cut_log;
use super::disk::{self, nesting};
use crate::driver::os::socket::Socket;
use crate::driver::os::system::{clock_ns, random, unix_ms};
use crate::failure::Failure;
use crate::settings::Settings;
use crate::settings::as_written::{for_shell, program};
use crate::settings::cluster::ClusterSettings;
use crate::settings::permissions::{directory_obstacle, directory_problem, inode_hint};

pub struct OpenedNode {
    pub store: Store,
    pub node: ClusterNode<Socket>,
    /// Whether the directory had no log.
    pub is_new: bool,
}

/// Open or create a directory, and lock it.
pub fn lock(path: &Path) -> Result<disk::Locked, OpenError> {
    if path.join(IDENTITY_FILE).exists() && path.join(disk::LOCK).symlink_metadata().is_err() {
        // Creating the lock file is a write too. It is rarely missing, so the log is read twice.
        open_store(untouched(path)?)?;
    }
    disk::lock(path, false)
}

/// Lock a directory, and keep all changes to it in memory.
pub fn untouched(path: &Path) -> Result<Arc<dyn Directory>, OpenError> {
    Ok(Arc::new(OverlayDirectory::new(
        disk::lock(path, true)?.directory,
    )?))
}

/// Open a directory's store, and refuse that of a newer release before anything is written to it.
pub fn open_store(directory: Arc<dyn Directory>) -> Result<Opened, OpenError> {
    if directory.has(SETTING_ASIDE_FILE)? {
        return Err(OpenError::Unusable(format!(
            "data directory {} may lack files, because `set-aside` was interrupted. To finish, \
             run: {} admin set-aside --data-dir {} --yes",
            directory.label(),
            program(),
            for_shell(Path::new(directory.label()))
        )));
    }
    let newer = format!(
        "data directory {} is from a newer release. {KEEP_NEWER}",
        directory.label()
    );
    let sizes = Sizes::default();
    Store::open_checked(directory, &mut random_u64, sizes, |restored, file| {
        match file.is_some_and(snapshot_file::is_newer) || restored.entries.iter().any(is_newer) {
            true => Err(OpenError::Unusable(newer)),
            false => Ok(()),
        }
    })
}

/// Whether an entry needs a version of the lock table that this release doesn't have.
fn is_newer(entry: &Entry) -> bool {
    match entry.kind {
        // The version comes first, and a newer release may have changed the rest.
        NOOP => entry.payload.bytes().first() > Some(&TABLE_VERSION),
        FOUND => founding_version(entry.payload.bytes()) > TABLE_VERSION,
        _ => false,
    }
}

fn random_u64() -> u64 {
    u64::from_be_bytes(random())
}

/// Load a node from its data directory, or create a new one.
pub fn open_node(
    settings: &Settings,
    directory: Arc<dyn Directory>,
    log: Logger,
) -> Result<OpenedNode, OpenError> {
    refuse_if_stopped(&*directory)?;
    let mut opened = open_store(directory.clone())?;
    if opened.store.was_cut && settings.cluster.is_none() {
        cut_log::pause(opened, settings.limits.restart_grace_ms, &log)?;
        opened = open_store(directory)?;
    }
    load_node(settings, opened, log)
}

fn load_node(
    settings: &Settings,
    mut opened: Opened,
    log: Logger,
) -> Result<OpenedNode, OpenError> {
    let label = opened.store.directory().label().to_owned();
    let succession = stored_succession(&mut opened)?;
    let Opened {
        store,
        restored,
        snapshot_file,
    } = opened;
    let is_new = restored.entries.is_empty() && snapshot_file.is_none();
    let cluster = settings.cluster.as_ref();
    let node_id = store.identity.node_id;
    let node = succession.and_then(|succession| {
        let clients = cluster.map_or(&settings.listen[..1], |cluster| &cluster.clients);
        let mut policy = SnapshotPolicy {
            doubled_weight_max: settings.memory.doubled_weight_max,
            ..SnapshotPolicy::default()
        };
        if cluster.is_none() {
            // No follower will ask for an entry that has been applied.
            policy.cached_bytes = 0;
        }
        let node_settings = NodeSettings {
            slot: cluster.map_or(0, |cluster| cluster.slot),
            node_id,
            cluster_id: store.identity.cluster_id.clone(),
            is_durable_alone: cluster.is_none(),
            addresses: clients
                .iter()
                .map(|address| address.to_string().into())
                .collect(),
            failover_grace_ms: settings.failover_grace_ms,
            table_version: TABLE_VERSION,
            restart_grace_ms: settings.limits.restart_grace_ms,
            succession,
            timing: Default::default(),
            windows: Default::default(),
            policy,
        };
        let limits = settings.limits;
        let secrets = settings.access.secrets.clone();
        let environment = NodeEnvironment {
            limits,
            secrets,
            log,
            jitter: Box::new(random_u64),
            ids: Box::new(random_u64),
            wall_ms: Box::new(unix_ms),
        };
        ClusterNode::new(
            node_settings,
            restored,
            snapshot_file.as_deref(),
            environment,
            clock_ns(),
        )
    });
    let node = node.map_err(|problem| {
        OpenError::lost(format!(
            "the snapshot in data directory {label} can't be used: {problem}"
        ))
    })?;
    check_membership(cluster, &label, node_id, node.raft().configuration())
        .map_err(OpenError::Unusable)?;
    Ok(OpenedNode {
        store,
        node,
        is_new,
    })
}

/// Refuse a directory that belongs to another slot, or to a cluster of another size.
fn check_membership(
    cluster: Option<&ClusterSettings>,
    label: &str,
    own: u64,
    stored: &Configuration,
) -> Result<(), String> {
    let (slots, slot) = cluster.map_or((1, 0), |cluster| (cluster.peers.len(), cluster.slot));
    let kind = |slots| {
        if slots == 1 {
            "a server without a cluster".into()
        } else {
            format!("a cluster of {slots}")
        }
    };
    if !stored.members.is_empty() && stored.slots != slots {
        let advice = match stored.slots {
            1 => format!(
                "To make it the first node of this cluster, run: {} admin grow --data-dir {} \
                 --slots {slots} --slot {slot}",
                program(),
                for_shell(Path::new(label))
            ),
            _ => "Start it with that cluster's --cluster and --slot".into(),
        };
        return Err(format!(
            "data directory {label} belongs to {}, not to {}. {advice}",
            kind(stored.slots),
            kind(slots)
        ));
    }
    match stored
        .slot_of(own)
        .filter(|&was| cluster.is_some() && was != slot)
    {
        Some(was) => Err(format!(
            "data directory {label} belongs to slot {was}, not to --slot {slot}. Start it with \
             --slot {was}"
        )),
        None => Ok(()),
    }
}

/// Test whether a node would start from this directory, without creating or changing anything.
pub fn check(settings: &Settings, path: &Path, log: &Logger) -> Result<(), Failure> {
    if let Some(obstacle) = directory_obstacle(path) {
        let start = format!("data directory {} can't be used", path.display());
        if path.join(IDENTITY_FILE).exists() {
            return Err(Failure::DataDir(format!("{start}: {obstacle}")));
        }
        // The real start may have a volume here, or a directory from its service manager.
        log.always(
            Level::Warning,
            "settings",
            &format!("{start} yet: {obstacle}"),
            Vec::new(),
        );
    }
    let check = || {
        if !path.exists() {
            return nesting::refuse_if_nested(path);
        }
        let directory = untouched(path)?;
        refuse_if_stopped(&*directory)?;
        load_node(settings, open_store(directory)?, Logger::silent()).map(drop)
    };
    check().map_err(|error| failure(path, error))
}

/// Return how the command fails if the directory at `path` can't be opened.
pub fn failure(path: &Path, error: OpenError) -> Failure {
    let (error, problem) = match &error {
        OpenError::Unusable(text) => return Failure::DataDir(text.clone()),
        OpenError::Inaccessible(error) => (
            error,
            directory_problem(path, error).or_else(|| Some(explain(error))),
        ),
        OpenError::Io(error) => (error, directory_problem(path, error)),
    };
    let start = format!("data directory {} can't be", path.display());
    match problem {
        Some(problem) => {
            Failure::caused_by(error, Failure::DataDir, format!("{start} used: {problem}"))
        }
        None => {
            let text = format!(
                "{start} read or written: {}{}",
                explain(error),
                inode_hint(path, error)
            );
            Failure::caused_by(error, Failure::Disk, text)
        }
    }
}
