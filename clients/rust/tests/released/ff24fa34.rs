//! Asks whether a server ended a wait, which commit ff24fa34 added. This program must keep working
//! unchanged.

use std::time::Duration;

use ticketing::{Client, Kind, Result};

const KEY: &str = "ff24fa34/job";

async fn is_ended_by_server(client: &Client) -> bool {
    let error = client
        .acquire(KEY)
        .wait_timeout(Duration::from_secs(2))
        .await
        .expect_err("the key is held");
    assert_eq!(error.kind(), Kind::Timeout);
    error.ended_by_server()
}

#[tokio::main]
async fn main() -> Result<()> {
    let holder = Client::builder().connect().await?;
    let other = Client::builder().connect().await?;
    let missing = Client::builder().url("ticketing+unix:///nonexistent/ff24fa34");
    let ticket = holder.acquire(KEY).await?;
    assert!(is_ended_by_server(&other).await);
    assert!(!is_ended_by_server(&missing.connect_lazy()?).await);
    ticket.release().await
}
