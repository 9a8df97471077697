//! Fetches lists of tickets or waiters page by page, and prints them as they come.

use serde_json::Value;

use super::error::Error;
use super::options::Options;
use super::print;
use super::tables::{state_json, state_line, Listed};
use super::text::indented;
use crate::admin::messages_gen::AppliedState;

const DEFAULT_LIMIT: u64 = 100;
const PAGE_MAX: u64 = 5000;
pub const PREFIX_HINT: &str =
    "nothing was found; if the client has a key prefix, put it before the key\n";

pub struct Page<T> {
    pub state: Option<AppliedState>,
    pub items: Vec<T>,
    /// Where the next page begins, if there may be one.
    pub after: Option<u64>,
}

/// Fetch pages until there are enough items or no more pages. The state is that of the first page.
pub fn collect<T>(
    page: impl Fn(u64, u32) -> Result<Page<T>, Error>,
    after: u64,
    wanted: u64,
) -> Result<Page<T>, Error> {
    let mut all = page(after, wanted.min(PAGE_MAX) as u32)?;
    while let (Some(after), missing @ 1..) =
        (all.after, wanted.saturating_sub(all.items.len() as u64))
    {
        let next = page(after, missing.min(PAGE_MAX) as u32)?;
        all.items.extend(next.items);
        all.after = next.after;
    }
    Ok(all)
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
    let mut part = collect(&page, options.after, wanted.min(PAGE_MAX))?;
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
        part = collect(&page, after, (wanted - count).min(PAGE_MAX)).map_err(|error| {
            error.exit.because(format!(
                "the list is incomplete, and goes on with --after {after}: {}",
                error.text
            ))
        })?;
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
