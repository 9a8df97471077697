//! Serves clients.

mod arrivals;
pub mod pace;
pub mod queues;
