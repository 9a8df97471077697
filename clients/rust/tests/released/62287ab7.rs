//! Commit 62287ab7 changed how connecting is cancelled. This program must keep working unchanged.

use std::time::Duration;

use ticketing::{Builder, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let missing = Builder::new().url("ticketing+unix:///nonexistent/62287ab7");
    let connecting = missing.connect_for(Duration::from_secs(60)).connect();
    assert!(tokio::time::timeout(Duration::from_millis(200), connecting).await.is_err());

    let client = Builder::new().connect().await?;
    client.acquire("62287ab7/job").await?.release().await?;
    client.close().await;
    Ok(())
}
