using System;
using System.Threading;

namespace Ticketing.Driver
{
    /// <summary>Holds a lock like the <c>lock</c> statement, but postpones a <see cref="Thread.Interrupt"/> until the
    /// lock is released. On a caller's thread, the exception would drop a release or stop the client.</summary>
    internal readonly struct Uninterrupted : IDisposable
    {
        private readonly object gate;
        private readonly bool wasInterrupted;

        private Uninterrupted(object gate, bool wasInterrupted) => (this.gate, this.wasInterrupted) = (gate, wasInterrupted);

        internal static Uninterrupted Lock(object gate)
        {
            for (var wasInterrupted = false; ; wasInterrupted = true)
            {
                try
                {
                    Monitor.Enter(gate);
                    return new Uninterrupted(gate, wasInterrupted);
                }
                catch (ThreadInterruptedException)
                {
                    // Dispose interrupts the thread again.
                }
            }
        }

        public void Dispose()
        {
            Monitor.Exit(gate);
            if (wasInterrupted)
                Thread.CurrentThread.Interrupt();
        }
    }
}
