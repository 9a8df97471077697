//! Tests the client on a system that refuses every socket option. Requires a C compiler.
#![cfg(all(target_os = "linux", not(target_feature = "crt-static")))]

use crate::support::{Folder, Server};
use std::net::TcpListener;
use std::process::Command;
use ticketing::blocking::Client;

const URL_VARIABLE: &str = "TEST_SOCKET_OPTIONS_URL";
const REFUSAL: &str =
    "#include <errno.h>\nint setsockopt(void) { errno = ENOPROTOOPT; return -1; }\n";

/// REQ-CONN-USERTIMEOUT: the test runs itself again, with `setsockopt` replaced.
#[test]
fn refused_socket_options_do_not_fail_the_connection() {
    if let Ok(url) = std::env::var(URL_VARIABLE) {
        TcpListener::bind("127.0.0.1:0").expect_err("SO_REUSEADDR is refused too");
        return Client::connect(url)
            .unwrap()
            .acquire("k")
            .wait()
            .unwrap()
            .release()
            .unwrap();
    }
    let (server, folder) = (Server::start(), Folder::new());
    let (source, library) = (folder.file("refusal.c"), folder.file("refusal.so"));
    std::fs::write(&source, REFUSAL).unwrap();
    assert!(
        Command::new("cc")
            .args(["-shared", "-fPIC", "-o", &library, &source])
            .status()
            .unwrap()
            .success()
    );
    let mut again = Command::new(std::env::current_exe().unwrap());
    let ended = again
        .args(["--exact", std::thread::current().name().unwrap()])
        .env("LD_PRELOAD", library)
        .env(URL_VARIABLE, &server.url)
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&ended.stdout);
    assert!(
        ended.status.success() && output.contains("1 passed"),
        "{output}"
    );
}
