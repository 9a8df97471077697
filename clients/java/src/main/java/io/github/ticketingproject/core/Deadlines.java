package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Alarm.NEVER;

import java.util.Comparator;
import java.util.TreeSet;

/** Keeps all deadlines in sorted order, so that the driver needs only one timer. */
final class Deadlines {
    private final TreeSet<Alarm> alarms =
            new TreeSet<>(
                    Comparator.<Alarm>comparingLong(alarm -> alarm.dueNs)
                            .thenComparingLong(alarm -> alarm.number));
    private long lastNumber;

    /** Sets an alarm's deadline, replacing any previous one. */
    void set(Alarm alarm, long dueNs) {
        clear(alarm);
        if (dueNs != NEVER) {
            alarm.dueNs = dueNs;
            alarm.number = ++lastNumber;
            alarms.add(alarm);
        }
    }

    void clear(Alarm alarm) {
        if (alarm.dueNs != NEVER) {
            alarms.remove(alarm);
            alarm.dueNs = NEVER;
        }
    }

    void postpone(Alarm alarm, long byNs) {
        if (alarm.dueNs != NEVER) {
            set(alarm, alarm.dueNs + byNs);
        }
    }

    /** Returns the earliest deadline, or NEVER if there is none. */
    long nextNs() {
        return alarms.isEmpty() ? NEVER : alarms.first().dueNs;
    }

    /** Removes and returns the earliest expired alarm. Returns null if no alarm has expired. */
    Alarm popDue(long nowNs) {
        if (nextNs() > nowNs) {
            return null;
        }
        Alarm due = alarms.pollFirst();
        if (due != null) {
            due.dueNs = NEVER;
        }
        return due;
    }
}
