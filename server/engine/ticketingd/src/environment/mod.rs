//! The service's settings file: the check at each start, and the command `ticketingd environment`.
//!
//! The server never takes a setting from this file. systemd sets the variables, so that drop-ins
//! work.

mod mistakes;
mod reader;

use std::ffi::OsString;
use std::io::{self, Read};
use std::path::Path;
use std::process::{Command, ExitStatus};

use ticketing_node::explain;

use crate::failure::Failure;
use crate::settings::as_written::trimmed;
use crate::settings::error::{Checked, wrong};
use crate::settings::lines;
use crate::settings::sources::{Given, variable};

/// Names the file that the unit has opened as standard input. The server's user may not be able to
/// open it, and only the exit code of the main process can keep systemd from trying again.
const ON_STDIN_VARIABLE: &str = "TICKETING_ENVIRONMENT_ON_STDIN";
/// The settings that keep the data or keep callers out. Each has its spellings, and the setting
/// that makes it matter.
const GUARDS: [(&[&str], Option<&str>); 9] = [
    (&["data-dir"], None),
    (&["secret-file", "secret"], None),
    (&["access-file"], None),
    (&["tls-client-ca"], None),
    (&["http-token-file"], None),
    (&["admin-secret-file", "admin-secret"], Some("admin-listen")),
    (&["admin-tls-client-ca"], Some("admin-listen")),
    (&["cluster-secret-file", "cluster-secret"], Some("cluster")),
    (&["peer-tls-ca"], Some("cluster")),
];
const USAGE: &str = "\
usage: ticketingd environment check FILE | data-dir FILE | run FILE COMMAND ...

Reads a settings file, such as /etc/ticketing/environment, as systemd does. It doesn't see drop-ins.

  check     list the lines that won't take effect as written, and exit with 2 if there are any
  data-dir  print the data directory, or exit with 2 if the file sets none
  run       run a command with the file's variables

To check the values too, run: ticketingd environment run FILE ticketingd --check-files";

/// Return the warnings about the file that the unit has passed, or an error if starting is unsafe.
pub fn check_service(flags: &Given) -> Checked<Vec<String>> {
    let Ok(path) = std::env::var(ON_STDIN_VARIABLE) else {
        return Ok(Vec::new());
    };
    let mut content = Vec::new();
    if let Err(error) = io::stdin().read_to_end(&mut content) {
        return Ok(vec![format!(
            "{path} can't be checked: {}",
            explain(&error)
        )]);
    }
    let mistakes = mistakes::find(&String::from_utf8_lossy(&content));
    let warnings = Vec::from_iter(
        mistakes
            .iter()
            .map(|mistake| format!("{path}, {}", mistake.text)),
    );
    let is_set = |name: &str| {
        let text = flags.flag(name).map(String::from).or_else(|| {
            std::env::var_os(variable(name)).map(|value| value.to_string_lossy().into_owned())
        });
        text.is_some_and(|text| match trimmed(&text) {
            "" => false,
            // Memory mode is a choice, so no line is missing.
            "off" => name == "data-dir",
            _ => true,
        })
    };
    let unset = GUARDS.iter().filter(|(names, needs)| {
        needs.is_none_or(is_set) && !names.iter().any(|name| is_set(name))
    });
    let is_lost = |name: &str| {
        mistakes
            .iter()
            .any(|mistake| mistake.lost == Some(variable(name)))
    };
    let Some(&name) = unset
        .flat_map(|(names, _)| *names)
        .find(|name| is_lost(name))
    else {
        return Ok(warnings);
    };
    let danger = if name == "data-dir" {
        "could grant keys that are still held"
    } else {
        "would admit callers that it must refuse"
    };
    Err(wrong!(
        "{}\nwithout {}, the server {danger}; correct that line",
        warnings.join("\n"),
        variable(name)
    ))
}

/// Run `ticketingd environment`, and return what to print.
pub fn run(words: &[OsString]) -> Result<Option<String>, Failure> {
    match words {
        _ if words
            .iter()
            .take(2)
            .any(|word| word == "--help" || word == "-h") =>
        {
            Ok(Some(USAGE.into()))
        }
        [command, path] if command == "check" => match report(path.as_ref(), &read(path.as_ref())?)
        {
            found if found.is_empty() => Ok(None),
            found => Err(Failure::Settings(found.join("\n"))),
        },
        [command, path] if command == "data-dir" => Ok(Some(data_dir(path.as_ref())?)),
        [command, path, program, rest @ ..] if command == "run" => {
            let file = read(path.as_ref())?;
            let status = hand_over_to(
                Command::new(program)
                    .args(rest)
                    .envs(reader::variables(&file)),
            );
            let status =
                status.map_err(|error| wrong!("{program:?} can't be run: {}", explain(&error)))?;
            status
                .success()
                .then_some(None)
                .ok_or(Failure::Logged(status.code().unwrap_or(1) as u8))
        }
        _ => Err(Failure::Settings(format!(
            "environment needs a command and a file\n{USAGE}"
        ))),
    }
}

/// Replace this process, so that the command gets its signals.
#[cfg(unix)]
fn hand_over_to(command: &mut Command) -> io::Result<ExitStatus> {
    Err(std::os::unix::process::CommandExt::exec(command))
}

#[cfg(not(unix))]
fn hand_over_to(command: &mut Command) -> io::Result<ExitStatus> {
    command.status()
}

fn read(path: &Path) -> Checked<String> {
    let content = lines::read(path)
        .map_err(|why| lines::refusal("FILE", path, "lines of NAME=value", why))?;
    let file = String::from_utf8_lossy(&content).into_owned();
    // systemd accepts any encoding in comments.
    let is_garbled = |statement: &reader::Statement| {
        statement.value.is_some() && statement.text.contains(char::REPLACEMENT_CHARACTER)
    };
    if file.contains('\0')
        || (file.as_bytes() != content && reader::statements(&file).iter().any(is_garbled))
    {
        return Err(wrong!(
            "systemd can't read {}; save it as UTF-8",
            path.display()
        ));
    }
    Ok(file)
}

fn report(path: &Path, file: &str) -> Vec<String> {
    mistakes::find(file)
        .iter()
        .map(|mistake| format!("{}, {}", path.display(), mistake.text))
        .collect()
}

fn data_dir(path: &Path) -> Checked<String> {
    let file = read(path)?;
    let name = variable("data-dir");
    let mut given = Given::default();
    let value = reader::variables(&file)
        .remove(name.as_str())
        .unwrap_or_default();
    let found = given
        .add_variables([(name.clone().into(), value.into())].into_iter())
        .and_then(|()| given.path("data-dir"));
    match found {
        Ok(Some(found)) if found == Path::new("off") => Err(wrong!(
            "{} sets {name} to off, so the server has no data directory",
            path.display()
        )),
        // systemd starts a service in the root directory.
        Ok(Some(found)) => Ok(Path::new("/").join(found).display().to_string()),
        _ => {
            let problem = format!(
                "{} has no usable {name}; if a drop-in sets it, see: systemctl cat ticketing",
                path.display()
            );
            Err([vec![problem], report(path, &file)]
                .concat()
                .join("\n")
                .into())
        }
    }
}
