//! Returns freed memory to the system, and asks it how much memory a socket takes.

pub use self::allocator::{trim, use_one_heap};
pub use self::kernel::queued_bytes;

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
    use std::os::fd::AsRawFd;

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
}

#[cfg(not(target_os = "linux"))]
mod kernel {
    pub fn queued_bytes(_: &socket2::Socket) -> usize {
        0
    }
}
