//! Commit 40144d1b added no names, but changed how a wait times out. This program must keep working unchanged.

use std::time::Duration;

use ticketing::{Builder, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Builder::new().connect_lazy()?;
    let held = client.acquire("40144d1b/job").await?;
    let second = client.acquire("40144d1b/job").wait_timeout(Duration::from_millis(50)).await;
    assert!(second.is_err_and(|error| error.is_timeout()));
    held.release().await?;
    client.close().await;
    Ok(())
}
