//! Splits the command line by the rules of Python's argparse. Unlike lexopt, those never take a
//! flag for the value of another, so `--reason --yes` is an error.

use std::ffi::{OsStr, OsString};

use super::commands::{self, COMMANDS, COMMON, Command, Word};
use super::error::{Error, Exit};
use super::options::{Options, refuse_stray_directory};
use super::program;
use super::text::quoted;
use crate::{VERSION, joined};

pub enum Parsed {
    /// The help or the version.
    Text(String),
    Run(&'static Command, Box<Options>),
}

pub fn parse(words: impl Iterator<Item = OsString>) -> Result<Parsed, Error> {
    let (mut words, mut options, mut command) =
        (words.peekable(), Options::default(), None::<&Command>);
    let (mut given, mut unknown, mut takes_flags) = (Vec::new(), Vec::new(), true);
    while let Some(word) = words.next() {
        let known = command.map_or(Vec::from_iter(COMMON), |command| command.words().collect());
        let (name, attached) = split(&word);
        let flag = known
            .iter()
            .find(|known| takes_flags && known.0.starts_with('-') && known.0 == name);
        let (name, value) = match (flag, word.to_str().filter(|_| takes_flags)) {
            (Some(&&Word(name, "", ..)), _) if attached.is_some() => {
                return Err(wrong(command, format!("argument {name}: takes no value")));
            }
            (Some(&&Word(name, "", ..)), _) => (name, OsString::new()),
            (Some(&&Word(name, ..)), _) => {
                match attached.or_else(|| words.next_if(|next| !is_flag(next))) {
                    Some(value) => (name, value),
                    None => {
                        return Err(wrong(
                            command,
                            format!("argument {name}: expected one argument"),
                        ));
                    }
                }
            }
            (_, Some("--help" | "-h")) => {
                return Ok(Parsed::Text(
                    command.map_or_else(commands::help, Command::help),
                ));
            }
            (_, Some("--version")) if command.is_none() => {
                return Ok(Parsed::Text(format!("{VERSION}\n")));
            }
            (_, Some("--")) => {
                takes_flags = false;
                continue;
            }
            _ if command.is_none() && !is_flag(&word) => {
                command = Some(find(&word)?);
                continue;
            }
            _ => match known
                .iter()
                .find(|known| !known.0.starts_with('-') && !given.contains(&known.0))
            {
                Some(argument) if !(takes_flags && is_flag(&word)) => (argument.0, word),
                _ => {
                    unknown.push(ticketing_node::logger::readable(word.as_encoded_bytes()));
                    continue;
                }
            },
        };
        options
            .set(name, &value)
            .map_err(|why| wrong(command, format!("argument {name}: {why}")))?;
        if name == "--data-dir" {
            refuse_stray_directory(value.as_ref(), &options.data_dir)?;
        }
        given.push(name);
    }
    let required = |names: String| {
        wrong(
            command,
            format!("the following arguments are required: {names}"),
        )
    };
    let command = command.ok_or_else(|| required("COMMAND".into()))?;
    match joined(
        command
            .required
            .iter()
            .map(|word| word.0)
            .filter(|name| !given.contains(name)),
        ", ",
    ) {
        missing if !missing.is_empty() => Err(required(missing)),
        _ if !unknown.is_empty() => Err(wrong(
            None,
            format!("unrecognized arguments: {}", unknown.join(" ")),
        )),
        _ => Ok(Parsed::Run(command, options.into())),
    }
}

/// Split `--flag=value`.
fn split(word: &OsStr) -> (String, Option<OsString>) {
    let mut parser = lexopt::Parser::from_args([word]);
    match parser.next() {
        Ok(Some(lexopt::Arg::Long(name))) => (format!("--{name}"), parser.optional_value()),
        _ => (String::new(), None),
    }
}

/// `-`, a negative number and a text with a space are values.
fn is_flag(word: &OsStr) -> bool {
    let Some(rest) = word.as_encoded_bytes().strip_prefix(b"-") else {
        return false;
    };
    !rest.contains(&b' ')
        && !rest
            .iter()
            .all(|byte| byte.is_ascii_digit() || *byte == b'.')
}

fn find(word: &OsStr) -> Result<&'static Command, Error> {
    COMMANDS
        .iter()
        .find(|command| word == command.name)
        .ok_or_else(|| {
            let names = joined(COMMANDS.iter().map(|command| command.name), ", ");
            wrong(
                None,
                format!(
                    "argument COMMAND: invalid choice: {} (choose from {names})",
                    quoted(word)
                ),
            )
        })
}

fn wrong(command: Option<&Command>, text: String) -> Error {
    let name = command.map_or(String::new(), |command| format!(" {}", command.name));
    let end = if text.ends_with('?') { "" } else { ";" };
    Exit::Usage.because(format!("{text}{end} try: {} admin{name} --help", program()))
}
