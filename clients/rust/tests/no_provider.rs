//! Tests a program that has the feature `tls-no-provider`, and no crypto provider of its own.
#![cfg(not(feature = "tls"))]

use ticketing::{Client, Kind};

/// If the feature brought a provider along, rustls would choose it here.
#[test]
fn the_client_adds_no_provider_and_asks_for_one() {
    let error = Client::builder()
        .url("ticketings://127.0.0.1:1")
        .connect_lazy_blocking()
        .expect_err("a refusal");
    assert!(
        error.kind() == Kind::InvalidArgument && error.to_string().contains("install_default"),
        "{error}"
    );
}
