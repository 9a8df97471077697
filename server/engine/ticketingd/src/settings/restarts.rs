//! The rules that keep a restarted server from granting a key that is still held.

use ticketing_node::dispatcher::Limits;

use super::error::{Checked, wrong};
use super::sources::Given;
use super::values::Address;

/// Whether clients could find a restarted server again.
pub fn has_fixed_address(listen: &[Address]) -> bool {
    listen.iter().any(|it| !matches!(it, Address::Tcp(_, 0)))
}

/// Refuse a server on a fixed address that hasn't been told where its tickets are. A guess would
/// depend on the user and the service manager, which can change at a restart.
pub fn require_data_dir(given: &Given, listen: &[Address]) -> Checked<()> {
    if given.has("data-dir") || !has_fixed_address(listen) {
        return Ok(());
    }
    let trial = given.command_without(&["restart-grace", "failover-grace"]);
    let real = given.command_without(&[]);
    Err(wrong!(
        "--data-dir (TICKETING_DATA_DIR) must name a directory for the tickets, or be off
  for a trial, which forgets its tickets when it stops:
    {trial} --data-dir off --restart-grace 0
  for real use, with the same directory at every start:
    {real} --data-dir ~/ticketing-data
  If a server has run here before, name its directory instead. Versions 1.1 and 1.2 chose
  ~/.local/state/ticketing/PORT, SOCKET.data or $STATE_DIRECTORY/data."
    ))
}

/// Make a server that may have lost its tickets wait for the leases that it has granted.
pub fn set_restart_grace(given: &Given, listen: &[Address], in_memory: bool, limits: &mut Limits) {
    let has_grace = given.has("restart-grace");
    if !has_fixed_address(listen) {
        if !has_grace {
            limits.restart_grace_ms = 0;
        }
    } else if in_memory && limits.restart_grace_ms > 0 {
        if !given.has("max-lease") {
            limits.max_lease_ms = limits.max_lease_ms.min(limits.restart_grace_ms);
        } else if !has_grace {
            limits.restart_grace_ms = limits.restart_grace_ms.max(limits.max_lease_ms);
        }
    }
}
