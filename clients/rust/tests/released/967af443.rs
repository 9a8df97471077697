//! Commit 967af443 added no names, but changed how a repeated release and that of a lost ticket end.
//! This program must keep working unchanged.

use std::time::Duration;

use ticketing::blocking::Client;
use ticketing::{Kind, Result};

const KEY: &str = "967af443/job";

fn main() -> Result<()> {
    let client = Client::builder().connect_blocking()?;
    let outlasted: Result<()> = client
        .acquire(KEY)
        .lease(Duration::from_secs(1))
        .with_ticket(|ticket| {
            assert!(ticket.wait_lost(Duration::from_secs(60)).is_some());
            Ok(())
        });
    assert_eq!(outlasted.expect_err("the lease ended").kind(), Kind::Lost);

    let ticket = client.acquire(KEY).wait()?;
    let handle = ticket.handle();
    ticket.release()?;
    client.close();
    handle.release()
}
