//! Asks the system how much memory the process may use, and returns freed memory to it.

pub use self::allocator::{trim, use_one_heap};
pub use self::kernel::{allowed, queued_bytes};

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)]
mod allocator {
    use std::ffi::c_int;

    const M_ARENA_MAX: c_int = -8;

    // SAFETY: these are glibc's signatures. Neither function takes a pointer, and both lock the
    // heap.
    unsafe extern "C" {
        safe fn malloc_trim(kept_bytes: usize) -> c_int;
        safe fn mallopt(option: c_int, value: c_int) -> c_int;
    }

    /// Return the free pages of the heap to the system.
    pub fn trim() {
        malloc_trim(0);
    }

    /// Make later threads share the heap. Each would reserve 64 MiB, which counts against
    /// `ulimit -v`.
    pub fn use_one_heap() {
        mallopt(M_ARENA_MAX, 1);
    }
}

/// Other allocators decide by themselves when to return memory.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod allocator {
    pub fn trim() {}

    pub fn use_one_heap() {}
}

#[cfg(target_os = "linux")]
mod kernel {
    use std::ffi::{c_int, c_void};
    use std::fs::read_to_string;
    use std::os::fd::AsRawFd;
    use std::path::Path;

    use rustix::process::{getrlimit, Resource};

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
            let (folder, file) = match controllers {
                "" => ("", "memory.max"),
                _ if controllers.split(',').any(|name| name == "memory") => {
                    ("memory", "memory.limit_in_bytes")
                }
                _ => return None,
            };
            let read = |group| {
                read_to_string(root.join(folder).join(group).join(file))
                    .ok()?
                    .trim()
                    .parse()
                    .ok()
            };
            Path::new(group).ancestors().filter_map(read).min()
        });
        limits.min().filter(|&bytes| bytes < UNLIMITED_BYTES)
    }

    /// Return the kernel's memory for a socket's unread and unsent bytes, which counts against a
    /// container.
    #[allow(unsafe_code)]
    pub fn queued_bytes(socket: &socket2::Socket) -> usize {
        const SOL_SOCKET: c_int = 1;
        const SO_MEMINFO: c_int = 55;
        unsafe extern "C" {
            fn getsockopt(
                socket: c_int,
                level: c_int,
                name: c_int,
                value: *mut c_void,
                length: *mut u32,
            ) -> c_int;
        }
        let mut counters = [0_u32; 6];
        let mut length = size_of_val(&counters) as u32;
        // SAFETY: the kernel writes at most `length` bytes. If the call fails, the counters stay 0.
        unsafe {
            getsockopt(
                socket.as_raw_fd(),
                SOL_SOCKET,
                SO_MEMINFO,
                counters.as_mut_ptr().cast(),
                &mut length,
            )
        };
        // A Unix socket counts its output as in flight, and a TCP socket as queued.
        let [unread, _, in_flight, _, _, queued] = counters;
        unread as usize + in_flight.max(queued) as usize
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

#[cfg(not(target_os = "linux"))]
mod kernel {
    pub fn allowed() -> Option<(u64, &'static str)> {
        None
    }

    pub fn queued_bytes(_: &socket2::Socket) -> usize {
        0
    }
}
