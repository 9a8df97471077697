//! What all parts of the driver need from the operating system.

pub(crate) mod listener;
pub mod memory;
pub mod shortage;
pub mod signals;
pub mod socket;
pub(crate) mod source;
#[cfg(target_os = "linux")]
mod steady_clock;
pub mod system;
pub mod threads;
