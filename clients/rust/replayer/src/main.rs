//! Passes the lines of the lockstep suite to the core (see conformance/LOCKSTEP.md).

/// The core is private to the client's crate, so this program compiles its sources again.
#[path = "../../src"]
#[allow(dead_code)]
mod client {
    pub(crate) mod core;
    pub(crate) mod errors;
    pub(crate) mod events;
    pub(crate) mod holders;
    pub(crate) mod wire;
}
mod replayer;
mod words;

use client::{core, errors, events, holders, wire};
use replayer::Replayer;

fn main() -> std::io::Result<()> {
    let mut current = None;
    for row in std::io::stdin().lines() {
        let mut answers = Vec::new();
        for line in row?.split('|') {
            let words: Vec<&str> = line.split(' ').collect();
            if let [_, "new", settings @ ..] = &words[..] {
                current = Some(Replayer::new(words::settings(settings)));
            }
            let replayer = current.as_mut().expect("the first line must be `new`");
            answers.push(replayer.answer(words::number(words[0]), &words[1..]));
        }
        println!("{}", answers.join("|"));
    }
    Ok(())
}
