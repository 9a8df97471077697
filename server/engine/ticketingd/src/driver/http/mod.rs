//! The ports that speak HTTP: one for administration, and one for metrics, probes and the console.

pub mod admin;
pub mod console;
pub mod web;
