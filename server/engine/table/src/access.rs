//! Confines a connection to the keys that begin with the prefix of its secret.

use std::fmt::Write;

use crate::constants_gen::{ERROR_FORBIDDEN, ERROR_TEXT_BYTES_MAX};
use crate::counts::{Answer, Event, Op};
use crate::keys::KeyRefs;
use crate::table::Table;
use crate::wire::{self, Command};

impl Table {
    /// Answer a request with `forbidden` if it names a key outside the prefix, and say if it does.
    pub(crate) fn refuse_if_forbidden(
        &mut self,
        link: u32,
        command: &Command,
        data: &[u8],
    ) -> bool {
        let prefix = self.links[link].prefix();
        if command.keys(data).all(|key| key.starts_with(prefix)) {
            return false;
        }
        let is_set = command.keys(data).count() > 1;
        let op = match command.op {
            wire::ACQUIRE_SET if is_set => Op::AcquireSet,
            wire::RELEASE_KEYS if is_set => Op::ReleaseSet,
            wire::ACQUIRE | wire::ACQUIRE_SET => Op::Acquire,
            wire::RELEASE | wire::RELEASE_KEYS => Op::Release,
            wire::ACQUIRE_LIMITED => Op::AcquireLimited,
            wire::EXTEND => Op::Extend,
            wire::CANCEL => Op::Cancel,
            _ => Op::Inspect,
        };
        self.forbid(link, op, command.request_id, command.keys(data));
        true
    }

    /// Whether a set has a key outside the prefix. `refuse_if_forbidden` has checked the key that
    /// was named.
    #[inline(always)]
    pub(crate) fn is_outside(&self, link: u32, keys: &KeyRefs) -> bool {
        let KeyRefs::Several(cells) = keys else {
            return false;
        };
        let prefix = self.links[link].prefix();
        !prefix.is_empty()
            && !cells
                .iter()
                .all(|&cell| self.keys.bytes(cell).starts_with(prefix))
    }

    /// Reply with `forbidden`. `keys` are those that the request named, for the log event.
    #[cold]
    pub(crate) fn forbid<'a>(
        &mut self,
        link: u32,
        op: Op,
        request_id: u64,
        keys: impl IntoIterator<Item = &'a [u8]>,
    ) {
        let mut text = String::from("this secret may use only keys that begin with ");
        for &byte in self.links[link].prefix() {
            match byte {
                b' '..=b'~' => text.push(byte.into()),
                _ => write!(text, "%{byte:02X}").expect("a string accepts all text"),
            }
        }
        text.truncate(ERROR_TEXT_BYTES_MAX);
        wire::error(
            &mut self.links[link].out,
            ERROR_FORBIDDEN,
            &text,
            request_id,
        );
        self.counts.count(op, Answer::Error);
        self.counts.forbidden += 1;
        let client = self.links[link].client;
        self.counts
            .report(|| Event::Forbidden(keys.into_iter().map(Vec::from).collect(), client));
    }
}
