//! Commit 0985f19c added no names, but accepts timeouts without a limit. This program must keep working
//! without a change.

use std::time::Duration;

use ticketing::{Builder, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let builder = Builder::new().key_prefix("0985f19c/").connect_for(Duration::MAX).reply_timeout(Duration::MAX);
    let client = builder.connect_lazy()?;
    client.acquire("job").wait_timeout(Duration::MAX).await?.release().await?;
    client.close().await;
    Ok(())
}
