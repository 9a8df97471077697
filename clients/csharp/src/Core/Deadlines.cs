using System.Collections.Generic;

namespace Ticketing.Core
{
    /// <summary>An object that can be given a deadline. It has no deadline until <see cref="Deadlines.Set"/>
    /// is called.</summary>
    internal class Alarm
    {
        internal long DueNs { get; set; }

        /// <summary>Breaks ties between alarms with the same deadline.</summary>
        internal ulong Number { get; set; }

        internal bool IsSet { get; set; }
    }

    /// <summary>Keeps all deadlines in sorted order, so that the driver needs only one timer.</summary>
    internal sealed class Deadlines
    {
        internal const long Never = long.MaxValue;

        private readonly SortedSet<Alarm> alarms = new SortedSet<Alarm>(Comparer<Alarm>.Create(Compare));
        private ulong sets;

        /// <summary>The earliest deadline.</summary>
        internal long NextNs => alarms.Count == 0 ? Never : alarms.Min!.DueNs;

        /// <summary>Sets an alarm's deadline, replacing any previous one.</summary>
        internal void Set(Alarm alarm, long dueNs)
        {
            Clear(alarm);
            if (dueNs == Never)
                return;
            alarm.DueNs = dueNs;
            alarm.Number = ++sets;
            alarm.IsSet = alarms.Add(alarm);
        }

        internal void Postpone(Alarm? alarm, long byNs)
        {
            if (alarm?.IsSet == true)
                Set(alarm, alarm.DueNs + byNs);
        }

        internal void Clear(Alarm alarm)
        {
            if (alarm.IsSet)
                alarm.IsSet = !alarms.Remove(alarm);
        }

        /// <summary>Removes and returns the earliest expired alarm. Returns null if no alarm has
        /// expired.</summary>
        internal Alarm? PopDue(long nowNs)
        {
            if (alarms.Count == 0 || NextNs > nowNs)
                return null;
            var due = alarms.Min!;
            Clear(due);
            return due;
        }

        private static int Compare(Alarm one, Alarm other)
        {
            var byTime = one.DueNs.CompareTo(other.DueNs);
            return byTime != 0 ? byTime : one.Number.CompareTo(other.Number);
        }
    }
}
