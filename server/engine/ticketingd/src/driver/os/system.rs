//! What differs between operating systems: clocks, limits, process metrics and systemd.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use ring::rand::{SecureRandom, SystemRandom};
use ticketing_node::explain;

pub use self::platform::*;

pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the system has no random numbers");
    bytes
}

pub fn unix_ms() -> u64 {
    std::time::SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_millis() as u64
}

/// Take other users' permissions from standard output, if it is a regular file. A shell usually
/// creates its files for all users to read. Only the owner can change that.
pub fn make_output_private() {
    #[cfg(unix)]
    {
        use rustix::fs::{FileType, Mode, fchmod, fstat};
        if let Ok(status) = fstat(io::stdout())
            && FileType::from_raw_mode(status.st_mode).is_file()
        {
            _ = fchmod(
                io::stdout(),
                Mode::from_raw_mode(status.st_mode) - Mode::RWXO,
            );
        }
    }
}

/// Let the other threads go first. Only Linux has a priority for each thread.
pub fn lower_priority_of_thread() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(10);
}

/// Keep a static program from loading the name services in `/etc/nsswitch.conf`, such as
/// `myhostname`. They are made for the machine's own version of glibc, and can crash a program that
/// contains another.
pub fn use_built_in_resolver() {
    #[cfg(all(target_env = "gnu", target_os = "linux", target_feature = "crt-static"))]
    #[allow(unsafe_code)]
    // SAFETY: this is the signature in glibc's `nss.h`, and both strings are constants.
    unsafe {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr());
    }
}

/// Look up the addresses of a host. This may block for many seconds.
pub fn look_up(place: impl ToSocketAddrs) -> io::Result<Vec<SocketAddr>> {
    let limit = match cfg!(all(target_os = "linux", target_feature = "crt-static")) {
        true => {
            " (this static program asks only /etc/hosts and DNS, and ignores /etc/nsswitch.conf)"
        }
        false => "",
    };
    place
        .to_socket_addrs()
        .map(Vec::from_iter)
        .map_err(|error| {
            match explain(&error).strip_prefix("failed to lookup address information: ") {
                Some(cause) => io::Error::new(error.kind(), format!("{cause}{limit}")),
                None => error,
            }
        })
}

#[cfg(unix)]
mod platform {
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    use std::path::Path;

    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use rustix::time::{ClockId, clock_gettime};

    use ticketing_node::SECOND;
    use ticketing_node::dispatcher::Limits;

    const FILES_BESIDE_CONNECTIONS: u64 = 256;

    fn read(clock: ClockId) -> u64 {
        let time = clock_gettime(clock);
        time.tv_sec as u64 * SECOND + time.tv_nsec as u64
    }

    /// Return the time on the monotonic clock that measures all leases, including the leader lease.
    ///
    /// It must keep running while the machine is suspended, or a leader that wakes up would trust a
    /// lease that has ended. On Linux, `CLOCK_BOOTTIME` does. Elsewhere, this depends on the
    /// system's `CLOCK_MONOTONIC`.
    pub fn clock_ns() -> u64 {
        #[cfg(target_os = "linux")]
        {
            use crate::driver::os::steady_clock::SteadyClock;

            static CLOCK: SteadyClock = SteadyClock::new();
            CLOCK.now_ns(read)
        }
        #[cfg(not(target_os = "linux"))]
        read(ClockId::Monotonic)
    }

    pub fn cpu_clock_ns() -> u64 {
        read(ClockId::ProcessCPUTime)
    }

    pub fn file_limit() -> u64 {
        getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
    }

    /// Raise the limit on open files if necessary. Return a warning if it stays too low.
    pub fn raise_file_limit(limits: &Limits) -> Option<String> {
        let least = limits.connections + FILES_BESIDE_CONNECTIONS;
        let needed = least + limits.handshakes;
        let hard = getrlimit(Resource::Nofile).maximum;
        // Only root can raise the hard limit.
        for maximum in [hard.map(|hard| hard.max(needed)), hard] {
            if file_limit() < needed {
                _ = setrlimit(
                    Resource::Nofile,
                    Rlimit {
                        current: Some(needed.min(maximum.unwrap_or(needed))),
                        maximum,
                    },
                );
            }
        }
        let allowed = file_limit();
        let connections = limits.connections;
        (allowed < least).then(|| {
            format!(
                "--max-connections {connections} needs at least {least} open files (better \
                 {needed}), but the system allows only {allowed}: raise LimitNOFILE (ulimit -n) \
                 or lower --max-connections"
            )
        })
    }

    /// Return the name, description and value of each process metric.
    pub fn usage() -> Vec<(&'static str, &'static str, f64)> {
        let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
        let pages = statm
            .split(' ')
            .nth(1)
            .and_then(|pages| pages.parse::<usize>().ok());
        // Since Linux 6.2, the size of this directory is the number of its entries.
        let open = match Path::new("/proc/self/fd") {
            folder if folder.metadata().is_ok_and(|status| status.len() > 0) => {
                folder.metadata().map(|status| status.len() as usize)
            }
            folder => folder.read_dir().map(Iterator::count),
        };
        let resident = pages.map(|pages| (pages * rustix::param::page_size()) as f64);
        let all = [
            (
                "process_cpu_seconds_total",
                "User and system CPU time.",
                Some(cpu_clock_ns() as f64 / 1e9),
            ),
            (
                "process_resident_memory_bytes",
                "Resident memory.",
                resident,
            ),
            (
                "process_open_fds",
                "Open file descriptors.",
                open.ok().map(|count| count as f64),
            ),
            (
                "process_max_fds",
                "Limit on open file descriptors.",
                Some(file_limit() as f64),
            ),
        ];
        all.into_iter()
            .filter_map(|(name, about, value)| Some((name, about, value?)))
            .collect()
    }

    /// Whether standard error is systemd's journal. The variable alone may be inherited by a
    /// redirected process.
    pub fn logs_to_journal() -> bool {
        let named = std::env::var("JOURNAL_STREAM");
        let own = rustix::fs::fstat(std::io::stderr());
        named.is_ok_and(|named| {
            own.is_ok_and(|own| named == format!("{}:{}", own.st_dev, own.st_ino))
        })
    }

    /// Send a state such as `READY=1` to systemd. The server keeps working if that fails.
    pub fn notify(state: &str) {
        let Ok(name) = std::env::var("NOTIFY_SOCKET") else {
            return;
        };
        let address = match name.strip_prefix('@') {
            #[cfg(target_os = "linux")]
            Some(name) => {
                <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)
            }
            _ => SocketAddr::from_pathname(&name),
        };
        let state = format!(
            "{state}\nMONOTONIC_USEC={}",
            read(ClockId::Monotonic) / 1000
        );
        if let (Ok(socket), Ok(address)) = (UnixDatagram::unbound(), address) {
            _ = socket
                .set_nonblocking(true)
                .and_then(|()| socket.send_to_addr(state.as_bytes(), &address));
        }
    }

    pub fn host_name() -> String {
        rustix::system::uname().nodename().to_string_lossy().into()
    }
}

/// Windows has no limit on descriptors and no systemd.
#[cfg(not(unix))]
mod platform {
    use std::sync::LazyLock;
    use std::time::Instant;

    pub use self::clock_ns as cpu_clock_ns;

    pub fn clock_ns() -> u64 {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        START.elapsed().as_nanos() as u64
    }

    pub fn raise_file_limit(_: &ticketing_node::dispatcher::Limits) -> Option<String> {
        None
    }

    pub fn file_limit() -> u64 {
        u64::MAX
    }

    pub fn usage() -> Vec<(&'static str, &'static str, f64)> {
        Vec::new()
    }

    pub fn logs_to_journal() -> bool {
        false
    }

    pub fn notify(_: &str) {}

    pub fn host_name() -> String {
        std::env::var("COMPUTERNAME").unwrap_or_else(|_| "localhost".into())
    }
}
