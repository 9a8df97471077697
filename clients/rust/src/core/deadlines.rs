//! Keeps all request, ticket and connection deadlines in one sorted map, so that the driver needs
//! only one timer.

use super::requests::RequestKey;
use super::tickets::TicketKey;
use std::collections::BTreeMap;

/// A deadline that is never reached.
pub(crate) const NEVER: i64 = i64::MAX;

/// The object that a deadline belongs to.
#[derive(Clone, Copy)]
pub(crate) enum Owner {
    Request(RequestKey),
    Ticket(TicketKey),
    Link,
    Scout,
    Names,
    Close,
}

/// A handle to an object's entry in the deadline map. The handle is empty if no deadline is set.
#[derive(Default)]
pub(crate) struct Alarm(Option<(i64, u64)>);

impl Alarm {
    pub(crate) fn due_ns(&self) -> i64 {
        self.0.map_or(NEVER, |(due_ns, _)| due_ns)
    }
}

#[derive(Default)]
pub(crate) struct Deadlines {
    owners: BTreeMap<(i64, u64), Owner>,
    sets: u64,
}

impl Deadlines {
    /// Sets the deadline for `owner`, replacing any previous one.
    pub(crate) fn set(&mut self, alarm: &mut Alarm, owner: Owner, due_ns: i64) {
        self.clear(alarm);
        if due_ns != NEVER {
            self.sets += 1;
            alarm.0 = Some((due_ns, self.sets));
            self.owners.insert((due_ns, self.sets), owner);
        }
    }

    /// Moves a deadline, if one is set.
    pub(crate) fn postpone(&mut self, alarm: &mut Alarm, owner: Owner, by_ns: i64) {
        self.set(alarm, owner, alarm.due_ns().saturating_add(by_ns));
    }

    /// Returns the tickets whose deadlines have passed.
    pub(crate) fn due_tickets(&self, now_ns: i64) -> Vec<TicketKey> {
        let due = self.owners.range(..=(now_ns, u64::MAX));
        due.filter_map(|(_, owner)| {
            if let Owner::Ticket(key) = owner {
                Some(*key)
            } else {
                None
            }
        })
        .collect()
    }

    pub(crate) fn clear(&mut self, alarm: &mut Alarm) {
        if let Some(place) = alarm.0.take() {
            self.owners.remove(&place);
        }
    }

    /// Returns the earliest deadline, or [`NEVER`] if there is none.
    pub(crate) fn next_ns(&self) -> i64 {
        self.owners
            .first_key_value()
            .map_or(NEVER, |((due_ns, _), _)| *due_ns)
    }

    /// Removes the earliest expired deadline and returns its owner. The owner's `Alarm` still holds
    /// the key of the removed entry, but this is harmless because map keys are never reused.
    pub(crate) fn pop_due(&mut self, now_ns: i64) -> Option<Owner> {
        if self.next_ns() > now_ns {
            return None;
        }
        self.owners.pop_first().map(|(_, owner)| owner)
    }
}
