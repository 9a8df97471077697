//! `ticketingd certificates`, which writes the same files as `ticketing-server certificates`.

mod authority;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use lexopt::{Arg, ValueExt};

use self::authority::{Authority, Credential, Host};
use crate::failure::Failure;
use crate::settings::as_written::{check_expanded, trimmed};

const USAGE: &str = "\
usage: ticketingd certificates DIR --host HOST ... [--renew]

Creates a certificate authority in DIR, and certificates for the server and its clients.

  --host HOST  a host name or IP address under which clients reach the server; repeat it for each name
  --renew      keep the authority in DIR, and replace the certificates of the server and its clients";
const AUTHORITY_FILES: [&str; 2] = ["ca.pem", "ca.key"];
const ISSUED_FILES: [&str; 4] = ["server.pem", "server.key", "client.pem", "client.key"];

/// Create the files that the remaining words ask for, and return what to print.
pub fn run(words: &mut lexopt::Parser) -> Result<String, Failure> {
    let mut folder = None;
    let mut names = Vec::new();
    let mut renews = false;
    while let Some(word) = words.next()? {
        match word {
            Arg::Long("help") | Arg::Short('h') => return Ok(USAGE.into()),
            Arg::Long("host") => names.extend(
                words
                    .value()?
                    .string()?
                    .split(',')
                    .map(|name| trimmed(name).to_owned()),
            ),
            Arg::Long("renew") => renews = true,
            Arg::Value(word) if folder.is_none() => folder = Some(PathBuf::from(word)),
            _ => return Err(word.unexpected().into()),
        }
    }
    let Some(folder) = folder.filter(|_| !names.is_empty()) else {
        let text = "certificates needs a directory and --host\n  try: ticketingd certificates \
                    certs --host localhost";
        return Err(Failure::Settings(text.into()));
    };
    let hosts = names
        .iter()
        .map(|name| Host::parse(name))
        .collect::<Result<Vec<_>, _>>()
        .map_err(Failure::Settings)?;
    check_expanded(&folder.to_string_lossy())
        .and_then(|()| check_files(&folder, renews))
        .map_err(Failure::Settings)?;
    let mut made = Vec::new();
    let authority = if renews {
        Authority::load(&folder.join("ca.pem"), &folder.join("ca.key"))
            .map_err(Failure::Settings)?
    } else {
        let (authority, own) = Authority::new("Ticketing ca");
        made.push(("ca", own));
        authority
    };
    let server = authority.issue("Ticketing server", &hosts);
    let end = server.end.min(authority.end);
    made.push(("server", server));
    made.push(("client", authority.issue("Ticketing client", &[])));
    save(&folder, &made).map_err(Failure::Settings)?;
    let date = &humantime::format_rfc3339_seconds(end).to_string()[.."YYYY-MM-DD".len()];
    if end == authority.end {
        let verb = if end < SystemTime::now() {
            "expired"
        } else {
            "expires"
        };
        _ = writeln!(
            io::stderr(),
            "ticketingd: warning: the authority in ca.pem {verb} on {date}, and its certificates \
             don't work after that day; make a new authority in another directory"
        );
    }
    Ok(format!(
        "Certificates for {} are in {}.
They are valid until {date}; --renew makes new ones.

  ca.pem                  copy it to every client, and name it in TICKETING_CA_FILE
  server.pem, server.key  for the server (--tls-cert server.pem --tls-key server.key)
  client.pem, client.key  for clients, if the server asks for certificates (--tls-client-ca ca.pem)
  ca.key                  signs new certificates: keep it in a safe place, but not on a server",
        names.join(", "),
        folder.display()
    ))
}

fn check_files(folder: &Path, renews: bool) -> Result<(), String> {
    let mut present = Vec::new();
    for name in AUTHORITY_FILES.into_iter().chain(ISSUED_FILES) {
        let path = folder.join(name);
        match path.try_exists() {
            Ok(true) => present.push(name),
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                return Err(format!("{}: {error}", path.display()));
            }
            _ => {}
        }
    }
    let mut missing = AUTHORITY_FILES.to_vec();
    missing.retain(|name| !present.contains(name));
    let folder = folder.display();
    if renews && !missing.is_empty() {
        Err(format!(
            "--renew needs an authority, but there is no {} in {folder}",
            missing.join(" and no ")
        ))
    } else if !renews && !present.is_empty() {
        Err(format!(
            "{folder} already contains {}\n  try: another directory, or --renew, which keeps the \
             authority and replaces the other certificates",
            present.join(", ")
        ))
    } else {
        Ok(())
    }
}

/// Write all new files before replacing an old one, so that a full disk leaves no key without its
/// certificate.
fn save(folder: &Path, credentials: &[(&str, Credential)]) -> Result<(), String> {
    let failed =
        |path: &Path, error: io::Error| format!("{} can't be written: {error}", path.display());
    fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
    let files = credentials.iter().flat_map(|(stem, credential)| {
        [
            (stem, "pem", &credential.certificate),
            (stem, "key", &credential.key),
        ]
    });
    let files = Vec::from_iter(files.map(|(stem, kind, text)| {
        let draft = format!(".making-{}-{stem}.{kind}", std::process::id());
        (
            folder.join(draft),
            folder.join(format!("{stem}.{kind}")),
            text,
        )
    }));
    let written = files.iter().try_for_each(|(draft, path, text)| {
        create(draft, path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| failed(path, error))
    });
    let replace = |(draft, path, _): &(PathBuf, PathBuf, _)| {
        fs::rename(draft, path).map_err(|error| failed(path, error))
    };
    let result = written.and_then(|()| files.iter().try_for_each(replace));
    result.inspect_err(|_| {
        files
            .iter()
            .for_each(|(draft, ..)| _ = fs::remove_file(draft))
    })
}

/// Create a file with the owner and mode of the one that it will replace, so that the server can
/// still read it.
#[cfg(unix)]
fn create(draft: &Path, replaced: &Path) -> io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};

    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(draft)?;
    if let Ok(old) = replaced.metadata() {
        fchown(&file, Some(old.uid()), Some(old.gid()))
            .map_err(|_| io::Error::other("only root can keep its owner and group"))?;
        file.set_permissions(old.permissions())?;
    } else if replaced.extension().is_some_and(|kind| kind == "pem") {
        file.set_permissions(fs::Permissions::from_mode(0o644))?;
    }
    Ok(file)
}

#[cfg(not(unix))]
fn create(draft: &Path, _replaced: &Path) -> io::Result<File> {
    File::create_new(draft)
}
