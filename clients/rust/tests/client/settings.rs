//! Tests the environment variables. The test runs itself again for each set of them.

use crate::support::{Folder, Server};
use std::env::{current_exe, var};
use std::process::Command;
use ticketing::{Client, Kind};

/// Says which option the child process sets itself.
const OPTION_VARIABLE: &str = "TEST_SETTINGS_OPTION";
const OUTCOME: &str = "outcome: ";

fn print_outcome(option: &str) {
    let builder = match option {
        "secret" => Client::builder().secret("0123456789abcdef"),
        "url" => Client::builder().url("ticketings://127.0.0.1:1"),
        _ => Client::builder(),
    };
    match builder.connect_blocking() {
        Ok(_) => println!("{OUTCOME}accepted"),
        Err(error) => println!("{OUTCOME}{} {error}", error.kind()),
    }
}

#[track_caller]
fn outcome(child: &mut Command, option: &str) -> String {
    let ended = child.env(OPTION_VARIABLE, option).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let output = String::from_utf8(ended.stdout).unwrap();
    let (_, rest) = output.split_once(OUTCOME).expect(&output);
    rest.lines().next().unwrap().to_owned()
}

/// REQ-URL-SECRET REQ-URL-EMPTY REQ-URL-SPACE REQ-URL-SECRETFILE REQ-TLS-VARIABLES REQ-TLS-MISSING
#[test]
fn environment_variables_fill_in_unset_options() {
    if let Ok(option) = var(OPTION_VARIABLE) {
        return print_outcome(&option);
    }
    let folder = Folder::new();
    let (file, missing) = (folder.file("secrets"), folder.file("missing"));
    std::fs::write(&file, "# The first is used.\r\nblue 0123456789abcdef\r\n").unwrap();
    let arguments = ["--listen", "127.0.0.1:0", "--secret-file", &file];
    let server = Server::with(&arguments, &[("TICKETING_SECRET", "")]);
    let child = &mut Command::new(current_exe().unwrap());
    child
        .args(["--exact", std::thread::current().name().unwrap()])
        .arg("--nocapture")
        .env("TICKETING_URL", format!(" {}\r", server.url))
        .env("TICKETING_SECRET", "")
        .env("TICKETING_SECRET_FILE", format!(" {file}\n"))
        .env("TICKETING_CA_FILE", &missing); // It doesn't switch TLS on.
    assert_eq!(outcome(child, "none"), "accepted");
    child.env("TICKETING_SECRET", "0123456789abcdef ");
    assert!(outcome(child, "none").starts_with("auth"));
    assert_eq!(outcome(child, "secret"), "accepted");
    child.env_remove("TICKETING_SECRET");
    child.env_remove("TICKETING_CA_FILE");
    let tls: &[&str] = if cfg!(feature = "tls-no-provider") {
        &["TICKETING_CA_FILE", "TICKETING_CLIENT_CERT_FILE"]
    } else {
        &[]
    };
    for name in ["TICKETING_SECRET_FILE"].iter().chain(tls) {
        let error = outcome(child.env(name, &missing), "url");
        assert!(
            error.starts_with(Kind::InvalidArgument.as_str()) && error.contains(&missing),
            "{name}: {error}"
        );
        child.env(name, " ");
    }
}
