//! The `ticketingd` command.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use lexopt::{Arg, ValueExt};
use ticketing_node::dispatcher::Limits;
use ticketing_node::logger::{Level, Logger, Value, defused};
use ticketing_table::constants_gen::DRAIN_TIMEOUT_MS;

use crate::banner::announce;
use crate::driver::core::Core;
use crate::driver::node::open_node;
use crate::driver::os::signals::{self, Signals};
use crate::driver::os::{memory, system, threads};
use crate::driver::{EventLoop, Server};
use crate::failure::Failure;
use crate::settings::sources::Given;
use crate::settings::table::{SETTINGS, Setting};
use crate::settings::values::{Address, show_duration};
use crate::settings::{self, Settings};
use crate::{VERSION, admin_cli, certificates, environment, joined};

const HEALTH_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the server may replay its log before it says that it is ready. Clients can connect
/// meanwhile.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long admin calls may go on after the last client has left.
const ADMIN_STOP_TIMEOUT: Duration = Duration::from_secs(1);
const USAGE: &str = "\
usage: ticketingd [--SETTING VALUE ...] [--check | --check-files | --print-settings]
       ticketingd admin COMMAND ... | environment COMMAND FILE
       ticketingd secret | certificates DIR --host HOST ... | health | --version

Runs a lock server. It needs --data-dir, and by default accepts clients on this machine only. For a
trial, use --data-dir off --restart-grace 0. With --cluster and --slot, it is a node of a cluster.
With --http-host localhost, it serves the console. For gRPC or clients of protocol version 3, use
ticketing-server.

  --check           test whether the server would start, then exit
  --check-files     test only the settings, secrets and certificates, then exit; works beside a running server
  --print-settings  print every setting, its value and where the value comes from, then exit
  admin             inspect, back up or recover a server; see ticketingd admin --help
  environment       check or read the service's settings file; see ticketingd environment --help
  secret            create and print a random secret
  certificates      create certificates for TLS; see ticketingd certificates --help
  health            exit with 0 if the server at --http-listen is ready, and with 1 if it isn't

Each setting is also an environment variable: --max-lease is TICKETING_MAX_LEASE. If a setting
accepts several values, separate them with commas or repeat the flag.
Exit codes: 0 graceful shutdown, 1 bug, 2 wrong settings, 3 can't listen, 4 unusable data directory,
5 disk error, 6 too few threads or file descriptors to start.
";

#[derive(PartialEq)]
enum Action {
    Serve,
    Check,
    CheckFiles,
    PrintSettings,
    Health,
}

pub fn main() -> ExitCode {
    system::use_built_in_resolver();
    if std::env::args_os()
        .nth(1)
        .is_some_and(|word| word == "admin")
    {
        return admin_cli::main();
    }
    signals::catch_reload();
    // A server whose state may be half changed could grant a key twice, so any panic stops it.
    std::panic::set_hook(Box::new(|panic| {
        threads::end_log(format!(
            "ticketingd: this is a bug, please report it:\n{panic}\n"
        ));
        std::process::exit(1);
    }));
    let (code, text) = run().map_or_else(Failure::into_exit, |()| (0, String::new()));
    threads::end_log(if text.is_empty() {
        text
    } else {
        format!("ticketingd: {text}\n")
    });
    ExitCode::from(code)
}

fn print(text: &str) -> Result<(), Failure> {
    Ok(writeln!(io::stdout(), "{text}")?)
}

fn run() -> Result<(), Failure> {
    let mut words = lexopt::Parser::from_env();
    let mut given = Given::default();
    let mut action = Action::Serve;
    while let Some(word) = words.next()? {
        match word {
            Arg::Long("help") | Arg::Short('h') => return print(&help()),
            Arg::Long("version") => return print(VERSION),
            Arg::Long("check") => action = Action::Check,
            Arg::Long("check-files") => action = Action::CheckFiles,
            Arg::Long("print-settings") => action = Action::PrintSettings,
            Arg::Long(name) => {
                given.add_flag(Given::setting_of_flag(name)?, &words.value()?.string()?)?
            }
            Arg::Value(word) if word == "health" => action = Action::Health,
            Arg::Value(word) if word == "secret" && std::env::args_os().len() == 2 => {
                system::make_output_private();
                return print(
                    &system::random::<32>()
                        .map(|byte| format!("{byte:02x}"))
                        .concat(),
                );
            }
            Arg::Value(word)
                if word == "certificates" && std::env::args_os().nth(1).as_ref() == Some(&word) =>
            {
                return print(&certificates::run(&mut words)?);
            }
            Arg::Value(word)
                if word == "environment" && std::env::args_os().nth(1).as_ref() == Some(&word) =>
            {
                return environment::run(&Vec::from_iter(words.raw_args()?))?
                    .map_or(Ok(()), |text| print(&text));
            }
            Arg::Value(word) => {
                let advice = word.to_str().and_then(admin_cli::advice_for);
                return Err(
                    advice.map_or_else(|| Arg::Value(word).unexpected().into(), Failure::Settings)
                );
            }
            _ => return Err(word.unexpected().into()),
        }
    }
    if action == Action::Health {
        given.add_variables(std::env::vars_os())?;
        return health(&given);
    }
    given.warnings = environment::check_service(&given)?;
    let mistakes = given.warnings.clone();
    let loaded = given
        .add_variables(std::env::vars_os())
        .and_then(|()| Settings::load(&given));
    start(
        &given,
        loaded.map_err(|error| error.after(mistakes))?,
        action,
    )
}

fn start(given: &Given, settings: Settings, action: Action) -> Result<(), Failure> {
    if action == Action::PrintSettings {
        return print(&settings_text(given, &settings));
    }
    if action == Action::CheckFiles {
        given
            .warnings
            .iter()
            .try_for_each(|warning| writeln!(io::stderr(), "ticketingd: warning: {warning}"))?;
        return check_files(&settings);
    }
    memory::use_one_heap();
    let mut log = Logger::new(
        threads::start_log()?,
        SystemTime::now,
        settings.logs_json,
        settings.log_level,
    );
    log.is_journal = system::logs_to_journal();
    for warning in settings
        .warnings(given, settings::memory_caps::allowed())
        .into_iter()
        .chain(system::raise_file_limit(&settings.limits))
    {
        log.always(Level::Warning, "settings", &warning, Vec::new());
    }
    if let (Some(max_memory), Some(buffered_bytes)) =
        (settings.memory.max_bytes, settings.limits.buffered_bytes)
    {
        let Limits {
            connections,
            waiters,
            held_keys,
            ..
        } = settings.limits;
        let fields = [
            ("max_memory", max_memory),
            ("connections", connections),
            ("waiters", waiters),
            ("held_keys", held_keys),
            ("buffered_bytes", buffered_bytes),
        ];
        log.always(
            Level::Info,
            "memory_limits",
            "",
            fields
                .map(|(name, value)| (name, Value::plain(value)))
                .into(),
        );
    }
    match (&settings.data_dir, action) {
        (_, Action::Check) => check(&settings, log),
        (Some(path), _) => serve(|| Server::on_disk(&settings, path, log), &settings),
        (None, _) => serve(|| Server::in_memory(&settings, log), &settings),
    }
}

fn check(settings: &Settings, log: Logger) -> Result<(), Failure> {
    if let Some(path) = &settings.data_dir {
        open_node::check(settings, path, &log)?;
    }
    log_tls_warnings(&Server::in_memory(settings, log)?.log, settings);
    print("ticketingd would start")
}

/// Load the TLS files by the rules of a reload, which are stricter than a start's. `settings` has
/// read all other files.
fn check_files(settings: &Settings) -> Result<(), Failure> {
    let of_peers = settings.cluster.iter().flat_map(|cluster| &cluster.tls);
    for files in settings
        .tls
        .iter()
        .chain(&settings.admin.tls)
        .chain(of_peers)
    {
        files.reload(&files.read()?, &mut Vec::new())?;
    }
    print("ticketingd accepts its settings and files")
}

fn log_tls_warnings(log: &Logger, settings: &Settings) {
    for warning in settings.tls_warnings.try_iter() {
        log.always(Level::Warning, "settings", &warning, Vec::new());
    }
}

fn help() -> String {
    let entries = SETTINGS.iter().map(|setting| {
        let default = if setting.default.is_empty() {
            String::new()
        } else {
            format!(" (default {})", setting.default)
        };
        format!(
            "  --{} VALUE\n      {}\n      Value: {}{default}",
            setting.name,
            setting.about,
            setting.kind.takes()
        )
    });
    format!("{USAGE}\n{}", entries.collect::<Vec<_>>().join("\n"))
}

fn settings_text(given: &Given, settings: &Settings) -> String {
    let row = |name: &str, text: &str, source| {
        format!(
            "{name:<20} {:<28} {source}",
            defused(if text.is_empty() { "-" } else { text }.as_bytes())
        )
    };
    let default = |name| match (name, &settings.cluster) {
        ("listen", _) => Some(joined(&settings.listen, ",")),
        ("http-listen", _) => Some(joined(&settings.http_listen, ",")),
        ("keepalive", _) => Some(show_duration(settings.limits.keepalive_s * 1000)),
        ("restart-grace", _) => Some(show_duration(settings.limits.restart_grace_ms)),
        ("max-lease", _) => Some(show_duration(settings.limits.max_lease_ms)),
        ("data-dir", _) => Some(match &settings.data_dir {
            Some(path) => path.display().to_string(),
            None => "off".into(),
        }),
        ("peer-listen", Some(cluster)) => Some(joined(&cluster.peer_listen, ",")),
        ("advertise", Some(cluster)) => {
            Some(cluster.clients[usize::from(cluster.slot)].to_string())
        }
        _ => None,
    };
    let derived_from = match settings.memory.max_bytes {
        Some(_) => "max-memory",
        None => "memory-cap",
    };
    let rows = SETTINGS.iter().map(|&Setting { name, .. }| {
        let (text, source) = given.text(name);
        match settings
            .memory
            .derived
            .iter()
            .find(|(derived, _)| *derived == name)
        {
            Some((_, limit)) => row(name, &limit.to_string(), derived_from),
            None => row(
                name,
                default(name)
                    .as_deref()
                    .filter(|_| !given.has(name))
                    .unwrap_or(text),
                source,
            ),
        }
    });
    let names = joined(
        settings.access.secrets.iter().map(|secret| &secret.name),
        ",",
    );
    joined(
        rows.chain([row(
            "secrets",
            &names,
            if given.secret.is_empty() {
                "secret-file"
            } else {
                "env"
            },
        )]),
        "\n",
    )
}

/// Ask a running server for `/readyz`. An image without a shell or curl uses this as its health
/// check.
fn health(given: &Given) -> Result<(), Failure> {
    let addresses = settings::http_listen(given)?;
    let Some(address) = addresses
        .first()
        .filter(|address| !matches!(address, Address::Tcp(_, 0)))
        .map(Address::reachable)
    else {
        return Err(Failure::Other(format!(
            "health needs {} with a port other than 0",
            given.called("http-listen")
        )));
    };
    let mut status = [0; 12];
    let asked = TcpStream::connect(address.to_string()).and_then(|mut stream| {
        stream.set_read_timeout(Some(HEALTH_TIMEOUT))?;
        stream.write_all(format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())?;
        stream.read_exact(&mut status)
    });
    match asked {
        Ok(()) if status == *b"HTTP/1.1 200" => print("ready"),
        Ok(()) => Err(Failure::Other(format!(
            "the server at {address} is not ready: {}",
            status.escape_ascii()
        ))),
        Err(error) => Err(Failure::Other(format!(
            "no server answers at {address}: {error}"
        ))),
    }
}

fn serve<C: Core>(
    start: impl FnOnce() -> Result<Server<C>, Failure>,
    settings: &Settings,
) -> Result<(), Failure>
where
    Server<C>: EventLoop,
{
    let (signals, server) = Signals::catch_during(start)?;
    let mut server = server?;
    log_tls_warnings(&server.log, settings);
    let result = serve_until_drained(&mut server, settings, &signals);
    server.close();
    if let Some(path) = &settings.ready_file {
        _ = std::fs::remove_file(path);
    }
    result.inspect(|()| server.log.always(Level::Info, "stopped", "", Vec::new()))
}

fn serve_until_drained<C: Core>(
    server: &mut Server<C>,
    settings: &Settings,
    signals: &Signals,
) -> Result<(), Failure>
where
    Server<C>: EventLoop,
{
    let begun = Instant::now();
    // A node of a cluster can't replay its log until a majority is running.
    let timeout = if settings.cluster.is_some() {
        Duration::ZERO
    } else {
        REPLAY_TIMEOUT
    };
    while server.core.node().is_some_and(|node| node.is_replaying()) && begun.elapsed() < timeout {
        server.turn()?;
    }
    announce(server, settings)?;
    system::notify("READY=1");
    while !signals.is_stop_asked() && !server.is_stop_asked() {
        if signals.take_reload() {
            server.reload();
        }
        server.turn()?;
        log_tls_warnings(&server.log, settings);
    }
    system::notify("STOPPING=1");
    server.log.always(Level::Info, "draining", "", Vec::new());
    server.drain()?;
    let begun = Instant::now();
    while server.has_connections()
        && begun.elapsed() < Duration::from_millis(DRAIN_TIMEOUT_MS.into())
    {
        server.turn()?;
    }
    let begun = Instant::now();
    while server.has_admin_calls() && begun.elapsed() < ADMIN_STOP_TIMEOUT {
        server.turn()?;
    }
    Ok(())
}
