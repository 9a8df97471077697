//! The commands, their flags and their help.

use super::error::Error;
use super::options::Options;
use super::{backup, offline, online, program, set_aside};

/// A flag or a positional argument: its name, the placeholder for its value, and its help. A switch
/// has no placeholder.
#[derive(Clone, Copy)]
pub struct Word(pub &'static str, pub &'static str, pub &'static str);

pub struct Command {
    pub name: &'static str,
    about: &'static str,
    /// Flags, and the positional arguments in their order.
    pub required: &'static [Word],
    pub optional: [&'static [Word]; 2],
    pub run: fn(&Options) -> Result<String, Error>,
}

/// These flags may also stand before the command.
pub const COMMON: &[Word] = &[
    Word(
        "--address",
        "ADDRESS",
        "the server's --admin-listen, as host:port, [v6]:port or unix:/path; also \
         TICKETING_ADMIN_ADDRESS (default unix:/run/ticketing/admin.sock)",
    ),
    Word(
        "--secret-file",
        "FILE",
        "a copy of the server's --admin-secret-file, whose first secret is used; also \
         TICKETING_ADMIN_SECRET_FILE, or TICKETING_ADMIN_SECRET with the secret itself",
    ),
    Word("--tls", "", "use TLS, and trust the system's authorities"),
    Word("--tls-ca", "FILE", "use TLS, and trust these authorities"),
    Word("--tls-cert", "FILE", "your certificate (needs --tls-key)"),
    Word("--tls-key", "FILE", "the key of your certificate"),
    Word(
        "--tls-name",
        "NAME",
        "name in the server's certificate, if not the address",
    ),
    Word(
        "--timeout",
        "DURATION",
        "how long to wait for an answer (default 10s, for a list 60s, for a snapshot 10m)",
    ),
    JSON,
];
const JSON: Word = Word("--json", "", "print JSON");
const OF_KEY: Word = Word("--key", "KEY", "only those of this key");
const STUCK: Word = Word(
    "--stuck",
    "",
    "only stuck tickets, and how to end the first",
);
const LIMIT: Word = Word("--limit", "N", "the maximum number of lines (default 100)");
const ALL: Word = Word("--all", "", "list all, without a limit");
const AFTER: Word = Word("--after", "N", "begin after this token or join number");
const REASON: Word = Word("--reason", "TEXT", "why, for the server's log");
const YES: Word = Word(
    "--yes",
    "",
    "really do it, instead of only saying what would happen",
);
const DATA_DIR: Word = Word(
    "--data-dir",
    "DIR",
    "the data directory of the node, which must not be running",
);
const SLOT: Word = Word("--slot", "N", "the node's slot (default 0)");
const NEW_CLUSTER: &[Word] = &[
    Word(
        "--restart-grace",
        "DURATION",
        "how long nothing is granted after the first start, in place of any pause that is \
         running (default: the longest allowed lease, so that all old leases have ended)",
    ),
    Word(
        "--tokens-above",
        "N",
        "grant only tokens above N, which should be well above the highest token in use; without \
         it, new tokens come from the clock, and keep any lead over it that the log shows",
    ),
];

pub const COMMANDS: &[Command] = &[
    Command {
        name: "status",
        about: "show a node, its counters and its cluster",
        required: &[],
        optional: [&[], COMMON],
        run: online::status,
    },
    Command {
        name: "tickets",
        about: "list tickets, sorted by token",
        required: &[],
        optional: [&[OF_KEY, STUCK, LIMIT, ALL, AFTER], COMMON],
        run: online::tickets,
    },
    Command {
        name: "waiters",
        about: "list waiters, sorted by join number",
        required: &[],
        optional: [&[OF_KEY, LIMIT, ALL, AFTER], COMMON],
        run: online::waiters,
    },
    Command {
        name: "force-release",
        about: "end a ticket, and tell its holder",
        required: &[
            Word("KEY", "", "a key, escaped as in tables"),
            Word(
                "TOKEN",
                "",
                "the ticket's token; other holders keep the key",
            ),
        ],
        optional: [&[REASON], COMMON],
        run: online::force_release,
    },
    Command {
        name: "release-prefix",
        about: "end all tickets with a key under a prefix",
        required: &[Word("PREFIX", "", "such as billing/")],
        optional: [&[YES, REASON], COMMON],
        run: online::release_prefix,
    },
    Command {
        name: "transfer",
        about: "make another node the leader",
        required: &[],
        optional: [
            &[
                Word(
                    "--to",
                    "SLOT",
                    "the new leader (default: the node that is most up to date)",
                ),
                REASON,
            ],
            COMMON,
        ],
        run: online::transfer,
    },
    Command {
        name: "snapshot",
        about: "write a backup of a running node to a file",
        required: &[Word(
            "FILE",
            "",
            "a file that doesn't exist yet, or - for standard output",
        )],
        optional: [&[], COMMON],
        run: backup::snapshot,
    },
    Command {
        name: "drain",
        about: "shut a server down gracefully, like SIGTERM",
        required: &[],
        optional: [&[REASON], COMMON],
        run: online::drain,
    },
    Command {
        name: "restore",
        about: "create a data directory from a backup",
        required: &[
            Word("--snapshot", "FILE", "the backup, or - for standard input"),
            DATA_DIR,
        ],
        optional: [
            NEW_CLUSTER,
            &[
                SLOT,
                Word(
                    "--slots",
                    "N",
                    "size of the cluster: 1, 3 or 5 (default: as before)",
                ),
                JSON,
            ],
        ],
        run: offline::restore,
    },
    Command {
        name: "recover",
        about: "create a new cluster from one node after a majority is lost",
        required: &[DATA_DIR],
        optional: [NEW_CLUSTER, &[YES, JSON]],
        run: offline::recover,
    },
    Command {
        name: "grow",
        about: "make a stopped durable server the first node of a cluster",
        required: &[DATA_DIR],
        optional: [
            &[
                SLOT,
                Word("--slots", "N", "size of the cluster: 3 or 5 (default 3)"),
            ],
            &[JSON],
        ],
        run: offline::grow,
    },
    Command {
        name: "set-aside",
        about: "empty a data directory without deleting anything",
        required: &[DATA_DIR],
        optional: [&[YES], &[JSON]],
        run: set_aside::set_aside,
    },
];

impl Word {
    fn usage(&self) -> String {
        format!("{} {}", self.0, self.1).trim_end().into()
    }

    fn help(&self) -> String {
        format!("  {}\n      {}\n", self.usage(), self.2)
    }
}

impl Command {
    pub fn words(&self) -> impl Iterator<Item = &'static Word> {
        self.required
            .iter()
            .chain(self.optional.into_iter().flatten())
    }

    pub fn help(&self) -> String {
        let required = String::from_iter(
            self.required
                .iter()
                .flat_map(|word| [" ".into(), word.usage()]),
        );
        let (initial, rest) = self.about.split_at(1);
        let name = self.name;
        let initial = initial.to_uppercase();
        let words = String::from_iter(self.words().map(Word::help));
        format!(
            "usage: ticketingd admin {name}{required} [OPTION ...]\n\n{initial}{rest}.\n\n{words}"
        )
    }
}

pub fn help() -> String {
    let commands = crate::joined(
        COMMANDS
            .iter()
            .map(|command| format!("  {:<16}{}", command.name, command.about)),
        "\n",
    );
    format!(
        "usage: ticketingd admin [OPTION ...] COMMAND ...\n\nShows and administers ticketingd. \
         For a running ticketing-server, use ticketing-admin, which takes the same \
         words.\n\n{commands}\n\n{}\nExit codes: 0 success, 1 internal error, 2 invalid \
         arguments, 3 no response, 4 unusable data directory,\n5 disk error, 6 rejected by the \
         server.\n",
        String::from_iter(COMMON.iter().map(Word::help))
    )
}

/// Return the error message for a word that was given to the server, but was meant for this tool.
pub fn advice_for(word: &str) -> Option<String> {
    let meant = match word {
        "admin" => {
            return Some(format!(
                "admin must be the first word\n  try: {} admin --help",
                program()
            ));
        }
        "backup" => "snapshot",
        "stop" | "shutdown" => "drain",
        "list" | "locks" => "tickets",
        "release" | "unlock" => "force-release",
        "info" | "members" => "status",
        _ => COMMANDS.iter().find(|command| command.name == word)?.name,
    };
    Some(format!(
        "{word} is not a command of the server\n  try: {} admin {meant} --help",
        program()
    ))
}
