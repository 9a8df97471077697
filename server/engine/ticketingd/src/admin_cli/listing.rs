//! Fetches lists of tickets or waiters page by page, and prints them as they come.

use serde_json::Value;

use super::error::{Error, Exit};
use super::options::Options;
use super::print;
use super::tables::{Listed, state_json, state_line};
use super::text::indented;
use crate::admin::messages_gen::AppliedState;

const DEFAULT_LIMIT: u64 = 100;
const PAGE_MAX: u64 = 5000;
pub const PREFIX_HINT: &str =
    "nothing was found; if the client has a key prefix, put it before the key\n";
const RESTARTED: &str = "the list is incomplete, because the server has restarted or another one \
                         has answered; run the command again";

pub struct Page<T> {
    pub state: Option<AppliedState>,
    pub items: Vec<T>,
    /// Where the next page begins, if there may be one.
    pub after: Option<u64>,
    /// The highest token or join number so far, if the server reports it.
    pub newest: Option<u64>,
    /// Changes when the server restarts.
    pub run_id: u64,
}

/// The items that existed when the first page was made, all from one run of one server.
pub struct Listing<F> {
    page: F,
    /// The first page's `run_id` and `newest`.
    first: Option<(u64, Option<u64>)>,
}

impl<T: Listed, F: Fn(u64, u32) -> Result<Page<T>, Error>> Listing<F> {
    /// `page` fetches a page, given its `after` and its limit.
    pub fn new(page: F) -> Self {
        Listing { page, first: None }
    }

    /// Fetch pages until there are enough items or no more pages. The state is that of the first of
    /// these pages.
    pub fn collect(&mut self, after: u64, wanted: u64) -> Result<Page<T>, Error> {
        let resume = self.first.map(|_| after);
        let mut all = self.fetch(after, wanted, resume)?;
        while let Some(after) = all.after
            && let missing @ 1.. = wanted.saturating_sub(all.items.len() as u64)
        {
            let next = self.fetch(after, missing, resume)?;
            all.items.extend(next.items);
            all.after = next.after;
        }
        Ok(all)
    }

    /// `resume` is where the part that the caller already has ends, if it has one.
    fn fetch(&mut self, after: u64, wanted: u64, resume: Option<u64>) -> Result<Page<T>, Error> {
        let mut page =
            (self.page)(after, wanted.min(PAGE_MAX) as u32).map_err(|error| match resume {
                Some(resume) => error.exit.because(format!(
                    "the list is incomplete, and goes on with --after {resume}: {}",
                    error.text
                )),
                None => error,
            })?;
        let (run_id, newest) = *self.first.get_or_insert((page.run_id, page.newest));
        if page.run_id != run_id {
            return Err(Exit::Refused.because(RESTARTED));
        }
        if let Some(newest) = newest {
            page.items.retain(|item| item.number() <= newest);
            page.after.take_if(|after| *after >= newest);
        }
        Ok(page)
    }
}

/// Print a list in parts of `PAGE_MAX` items, and return its end. Without that end, neither a long
/// table nor JSON looks complete.
pub fn list<T: Listed>(
    options: &Options,
    page: impl Fn(u64, u32) -> Result<Page<T>, Error>,
) -> Result<String, Error> {
    let wanted = if options.all {
        u64::MAX
    } else {
        options.limit.unwrap_or(DEFAULT_LIMIT)
    };
    let mut listing = Listing::new(page);
    let mut part = listing.collect(options.after, wanted.min(PAGE_MAX))?;
    let is_long = wanted > PAGE_MAX && part.after.is_some();
    let mut count = 0;
    loop {
        let text = if options.json {
            json_part(&part, count == 0)
        } else {
            table_part(&part, count == 0, is_long)
        };
        let has_reader = print(&text)?;
        count += part.items.len() as u64;
        let Some(after) = part.after.filter(|_| has_reader && count < wanted) else {
            break;
        };
        part = listing.collect(after, (wanted - count).min(PAGE_MAX))?;
    }
    Ok(match part.after {
        after if options.json => {
            let after = Value::from(after.map(|after| after.to_string()));
            let space = if count > 0 { "\n  " } else { "" };
            format!("{space}],\n  \"next_after\": {after}\n}}\n")
        }
        Some(after) => format!("there are more; add --after {after} or --all\n"),
        None if !options.key.is_empty() && count == 0 && options.after == 0 && !options.stuck => {
            PREFIX_HINT.into()
        }
        None if is_long => format!("end of the list of {count} {}\n", T::PLURAL),
        None => String::new(),
    })
}

fn table_part<T: Listed>(part: &Page<T>, is_first: bool, is_long: bool) -> String {
    // Any later part may need the column of limits.
    let table = T::table(&part.items, is_long);
    if is_first {
        state_line(&part.state) + &table
    } else {
        table.split_inclusive('\n').skip(1).collect()
    }
}

fn json_part<T: Listed>(part: &Page<T>, is_first: bool) -> String {
    let nested = |value: &Value, line_break| indented(value).trim_end().replace('\n', line_break);
    let mut text = String::new();
    if is_first {
        let state = nested(&state_json(&part.state), "\n  ");
        text = format!("{{\n  \"state\": {state},\n  \"{}\": [", T::PLURAL);
    }
    for (at, item) in part.items.iter().enumerate() {
        let comma = if is_first && at == 0 { "" } else { "," };
        text.extend([comma, "\n    ", &nested(&item.json(), "\n    ")]);
    }
    text
}
