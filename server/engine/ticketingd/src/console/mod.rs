//! The console: the files, data and actions of the server's web page.
//!
//! Nothing here does I/O. `http` decides who may ask, and `driver::http::console` steps the queries
//! and actions.

pub mod actions;
pub mod assets;
mod health;
pub mod history;
pub mod parameters;
pub mod queries;
mod search;
