//! Keeps what a scan has found beyond its page, so that the next page needs no scan of its own.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use ticketing_node::SECOND;
use ticketing_table::deadlines::NEVER;

use super::messages_gen::Method;
use super::walk::Found;

const BOOKMARKS_MAX: usize = 4;
const KEPT_NS: u64 = 60 * SECOND;

/// Where a listing goes on. Anyone who asks for that page may use the bookmark.
#[derive(PartialEq)]
pub struct Place {
    pub method: Method,
    pub prefix: Vec<u8>,
    pub after: u64,
    /// The node's latest snapshot. One from the leader gives the table's items other numbers.
    pub snapshot_index: u64,
}

struct Bookmark {
    place: Place,
    found: Vec<Found>,
    until_ns: u64,
}

/// Clones share their bookmarks, of which the oldest is first.
#[derive(Clone, Default)]
pub struct Bookmarks(Rc<RefCell<VecDeque<Bookmark>>>);

impl Bookmarks {
    pub(super) fn keep(&self, place: Place, found: Vec<Found>, now: u64) {
        let mut bookmarks = self.0.borrow_mut();
        if bookmarks.len() == BOOKMARKS_MAX {
            bookmarks.pop_front();
        }
        bookmarks.push_back(Bookmark {
            place,
            found,
            until_ns: now + KEPT_NS,
        });
    }

    pub(super) fn take(&self, place: &Place) -> Option<Vec<Found>> {
        let mut bookmarks = self.0.borrow_mut();
        let at = bookmarks.iter().position(|kept| kept.place == *place)?;
        bookmarks.remove(at).map(|kept| kept.found)
    }

    /// Free the bookmarks of abandoned listings, and return when to call again.
    pub fn expire(&self, now: u64) -> u64 {
        let mut bookmarks = self.0.borrow_mut();
        bookmarks.retain(|kept| now < kept.until_ns);
        bookmarks.front().map_or(NEVER, |kept| kept.until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(after: u64) -> Place {
        Place {
            method: Method::ListTickets,
            prefix: Vec::new(),
            after,
            snapshot_index: 0,
        }
    }

    #[test]
    fn only_a_few_recent_bookmarks_are_kept() {
        let bookmarks = Bookmarks::default();
        for after in 0..=BOOKMARKS_MAX as u64 {
            bookmarks.keep(place(after), vec![(after + 1, 0)], after);
        }
        assert_eq!(bookmarks.take(&place(0)), None);
        assert_eq!(bookmarks.expire(KEPT_NS + 1), KEPT_NS + 2);
        assert_eq!(bookmarks.take(&place(1)), None);
        assert_eq!(bookmarks.take(&place(2)), Some(vec![(3, 0)]));
        assert_eq!(bookmarks.expire(2 * KEPT_NS), NEVER);
    }
}
