//! Asks the system how much memory the process may use.

#[cfg(target_os = "linux")]
pub use self::linux::allowed;

#[cfg(not(target_os = "linux"))]
pub fn allowed() -> Option<(u64, &'static str)> {
    None
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::read_to_string;
    use std::path::Path;

    use rustix::process::{Resource, getrlimit};

    /// Control groups of version 1 show a number above this if they have no limit.
    const UNLIMITED_BYTES: u64 = 1 << 62;

    /// Return the lowest limit on the memory of this process, and what sets it.
    pub fn allowed() -> Option<(u64, &'static str)> {
        let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limits = [
            (
                limit_of_groups(&groups, Path::new("/sys/fs/cgroup")),
                "the container",
            ),
            (getrlimit(Resource::As).current, "ulimit -v"),
            (getrlimit(Resource::Data).current, "ulimit -d"),
        ];
        limits
            .into_iter()
            .filter_map(|(bytes, source)| Some((bytes?, source)))
            .min_by_key(|&(bytes, _)| bytes)
    }

    /// Return the lowest limit of these control groups and their parents. In a container, `root`
    /// may itself be the process's group.
    fn limit_of_groups(groups: &str, root: &Path) -> Option<u64> {
        let limits = groups.lines().filter_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
            let (folder, read): (_, fn(&Path) -> Option<u64>) = match controllers {
                "" => ("", limit_in_version_2),
                _ if controllers.split(',').any(|name| name == "memory") => {
                    ("memory", limit_in_version_1)
                }
                _ => return None,
            };
            Path::new(group)
                .ancestors()
                .filter_map(|group| read(&root.join(folder).join(group)))
                .min()
        });
        limits.min().filter(|&bytes| bytes < UNLIMITED_BYTES)
    }

    fn limit_in_version_2(group: &Path) -> Option<u64> {
        number_after("", &group.join("memory.max"))
    }

    fn limit_in_version_1(group: &Path) -> Option<u64> {
        let own = number_after("", &group.join("memory.limit_in_bytes"));
        // This is all that a container sees of the limits of its parent groups.
        let inherited = number_after("hierarchical_memory_limit ", &group.join("memory.stat"));
        own.into_iter().chain(inherited).min()
    }

    /// Return the number on a file's first line that begins with `label`.
    fn number_after(label: &str, file: &Path) -> Option<u64> {
        let text = read_to_string(file).ok()?;
        let number = text.lines().find_map(|line| line.strip_prefix(label))?;
        number.parse().ok()
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_counts() {
        let root = std::env::temp_dir().join(format!("ticketingd-groups-{}", std::process::id()));
        for (file, text) in [
            ("pod/memory.max", "2000\n"),
            ("pod/server/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/old/memory.limit_in_bytes", "1000\n"),
        ] {
            std::fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            std::fs::write(root.join(file), text).unwrap();
        }
        let groups = [
            "0::/pod/server\n",
            "4:memory:/old/gone\n0::/\n",
            "4:memory:/\n3:cpu:/old\n",
            "",
        ];
        let found = groups.map(|groups| limit_of_groups(groups, &root));
        std::fs::remove_dir_all(root).unwrap();
        assert_eq!(found, [Some(2000), Some(1000), None, None]);
    }
}
