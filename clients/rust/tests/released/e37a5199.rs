//! Commit e37a5199 added no names, but changed how a client closes. This program must keep working unchanged.

use std::time::Duration;

use ticketing::{Builder, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let (holder, next) = (Builder::new().connect_lazy()?, Builder::new().connect_lazy()?);
    let _held = holder.acquire("e37a5199/job").lease(Duration::from_secs(3600)).await?;
    holder.close().await;
    next.acquire("e37a5199/job").wait_timeout(Duration::from_secs(30)).await?.release().await?;
    next.close().await;
    Ok(())
}
