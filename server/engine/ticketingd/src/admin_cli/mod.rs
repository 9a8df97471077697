//! `ticketingd admin`, which shares with `ticketing-admin` its commands, JSON and exit
//! codes.
//!
//! `commands` lists the words, and `words` and `options` read them. `online` and `backup` call a
//! server through `connect`. `offline` and `set_aside` work on the data directory of a stopped
//! node.

mod backup;
mod commands;
mod connect;
mod error;
mod interrupts;
mod listing;
mod offline;
mod online;
mod options;
mod response;
mod set_aside;
mod tables;
mod target;
mod text;
mod token_lead;
mod words;

use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;

pub use self::commands::advice_for;
use self::error::{Error, Exit};
use self::words::Parsed;
use crate::settings::as_written::program;

/// Run the command that follows the word `admin`.
pub fn main() -> ExitCode {
    std::panic::set_hook(Box::new(|panic| {
        _ = writeln!(
            io::stderr(),
            "ticketingd admin: this is a bug, please report it: {panic}"
        );
        std::process::exit(Exit::Bug as i32);
    }));
    interrupts::catch();
    let Err(error) = run() else {
        return ExitCode::SUCCESS;
    };
    _ = writeln!(io::stderr(), "ticketingd admin: {}", error.text);
    ExitCode::from(error.exit as u8)
}

fn run() -> Result<(), Error> {
    let text = match words::parse(std::env::args_os().skip(2))? {
        Parsed::Text(text) => text,
        Parsed::Run(command, options) => (command.run)(&options)?,
    };
    print(&text).map(drop)
}

/// Write to standard output at once, and return whether anyone still reads it.
fn print(text: &str) -> Result<bool, Error> {
    match io::stdout()
        .write_all(text.as_bytes())
        .and_then(|()| io::stdout().flush())
    {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Exit::Bug.because(format!("the operating system reports an error: {error}")))
        }
        result => Ok(result.is_ok()),
    }
}
