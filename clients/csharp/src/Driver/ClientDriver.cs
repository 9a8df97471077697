using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>Runs the core. The driver is the only part of the client that uses sockets and
    /// timers.</summary>
    /// <remarks>
    /// Callers enter the core under a lock and never wait for the network while holding it. One thread reads,
    /// another writes, and a third waits for the next deadline. None of them runs the program's code.
    /// </remarks>
    internal sealed class ClientDriver
    {
        /// <summary>The longest that the driver sleeps before checking the clock. The limit is needed because
        /// a lease can expire while the machine is suspended and its timers are paused.</summary>
        internal const long LongestSleepNs = Time.NsPerS;

        /// <summary>If the timer is later than this, the client could not run, as in a long GC pause.</summary>
        private const long StallNs = 100 * Time.NsPerMs;

        internal const int ShortagePauseMs = 100;

        private readonly object gate = new object();
        private readonly ClientCore core;
        private readonly Hook<TicketingEvent>? events;
        private readonly List<Task> connectionsEnded = new List<Task>();
        private Connection? connection;
        private Connection? scout;

        /// <summary>When the timer thread next wakes up, or "never" if there is no such thread.</summary>
        private long armedNs = Deadlines.Never;

        private bool hasEnded;

        internal ClientDriver(Settings settings, Transport transport, Logger log, Action<TicketingEvent>? onEvent)
        {
            core = new ClientCore(settings);
            Transport = transport;
            Log = log;
            Losses = new Losses(log.Post);
            events = onEvent == null ? null : new Hook<TicketingEvent>("OnEvent", onEvent, log.Write);
        }

        internal Settings Settings => core.Settings;
        internal Transport Transport { get; }
        internal Logger Log { get; }
        internal Losses Losses { get; }

        /// <summary>The look-ups whose end hasn't been reported to the core. Use it only under the lock.</summary>
        internal List<Lookup> Lookups { get; } = new List<Lookup>();

        /// <summary>Whether no release or cancel request is left to send.</summary>
        internal bool IsFlushed => Read(_ => !core.HasPendingCleanup);

        /// <summary>Answers the core's requests in place of a real server. Set only for test
        /// clients.</summary>
        internal Action<ClientCore, long>? FakeServer { get; set; }

        /// <summary>Starts a thread. Tests replace it.</summary>
        internal Action<string, Action> ThreadStarter { get; set; } = Threads.Start;

        // Calls into the core.

        /// <summary>Calls into the core, then executes the resulting effects. All calls into the core go
        /// through this method.</summary>
        internal void Do(Action<ClientCore, long> enter)
        {
            using (Uninterrupted.Lock(gate))
            {
                try
                {
                    var nowNs = ReadClock();
                    enter(core, nowNs);
                    FakeServer?.Invoke(core, nowNs);
                    RunEffects();
                    if (!core.Link.Outbox.IsEmpty)
                        connection?.StartWriting();
                    Arm(nowNs);
                }
                catch (Exception problem) when (!(problem is TicketingException))
                {
                    Abort(problem); // The core's state can't be trusted.
                    throw hasEnded
                        ? new TicketingException(ErrorKind.Closed, "the client stopped after an internal error", problem)
                        : ClientCore.Shortage(problem).ToException();
                }
            }
        }

        /// <summary>Reads the core's state under the lock.</summary>
        internal T Read<T>(Func<long, T> read)
        {
            using (Uninterrupted.Lock(gate))
                return read(Clock.NowNs());
        }

        /// <summary>Starts a call and waits for its outcome. A cancelled call leaves no waiter or ticket
        /// behind.</summary>
        internal Task<T> CallAsync<T>(Call<T> call, Func<ClientCore, ICall, long, Request> start,
                                      CancellationToken cancellationToken)
        {
            Request? request = null;
            try
            {
                cancellationToken.ThrowIfCancellationRequested();
                if (cancellationToken.CanBeCanceled)
                {
                    call.Registration = cancellationToken.Register(() => Do((core, nowNs) =>
                    {
                        if (call.Cancel(cancellationToken) && request != null)
                            core.Abandon(request, nowNs);
                    }));
                }
                Do((core, nowNs) => request = call.Task.IsCanceled ? null : start(core, call, nowNs));
                return call.CallersTask;
            }
            catch (Exception problem)
            {
                call.Registration.Dispose();
                return Call.FailedAsync<T>(problem);
            }
        }

        /// <summary>Starts to close the client. When this method returns, its tickets' cancellation tokens
        /// are cancelled.</summary>
        internal Task CloseAsync()
        {
            var call = new Call();
            Do((core, nowNs) => core.Close(call, nowNs));
            Losses.WaitUntilCancelled();
            return call.Task;
        }

        /// <summary>Returns a task for each socket that a closed client may still be closing.</summary>
        internal Task[] ConnectionsEnded() => Read(_ => connectionsEnded.ToArray());

        // The client's threads.

        /// <summary>Starts a thread that the client depends on. If the thread dies, the client
        /// aborts.</summary>
        internal void StartThread(string job, Action run) => ThreadStarter(job, () =>
        {
            try
            {
                run();
            }
            catch (Exception problem)
            {
                Abort(problem);
            }
        });

        /// <summary>Fails all calls and reports all tickets as lost. The client stays usable only if the cause
        /// is a shortage of memory or threads.</summary>
        private void Abort(Exception cause)
        {
            while (true)
            {
                try
                {
                    using (Uninterrupted.Lock(gate))
                    {
                        if (core.CanRecover && IsShortage(cause))
                            core.Recover(cause, Clock.NowNs());
                        else if (!hasEnded)
                            core.Abort(cause, Clock.NowNs());
                        RunEffects();
                        ArmIfPossible();
                    }
                    return;
                }
                catch (Exception problem) when (IsShortage(problem))
                {
                    Thread.Sleep(ShortagePauseMs); // The shortage may pass, and callers would otherwise wait for ever.
                }
                catch (Exception problem) when (IsShortage(cause))
                {
                    cause = problem;
                }
            }
        }

        /// <summary>A failed type initialiser doesn't count, whatever its cause, because the type stays
        /// unusable.</summary>
        internal static bool IsShortage(Exception? problem) => problem is OutOfMemoryException ||
            (problem != null && !(problem is TypeInitializationException) && IsShortage(problem.InnerException));

        private void ArmIfPossible()
        {
            try
            {
                Arm(Clock.NowNs());
            }
            catch (Exception problem) when (IsShortage(problem))
            {
                // Only queued releases are waiting, and the next call starts the timer for them.
            }
        }

        // Methods that perform the actions requested by the core.

        /// <summary>Executes pending effects. If one fails, the others still happen.</summary>
        private void RunEffects()
        {
            Exception? first = null;
            var effects = core.TakeEffects();
            for (var at = 0; at < effects.Count; at++)
            {
                var effect = effects[at];
                try
                {
                    RunEffect(effect);
                }
                catch (OutOfMemoryException) when (effect is Settled || effect is TicketLost || effect is Resolve)
                {
                    Thread.Sleep(ShortagePauseMs); // Nothing else would ever tell the program, or end the look-up.
                    at--;
                }
                catch (Exception problem) when ((effect is LogLine || effect is Notify) && IsShortage(problem))
                {
                    // A log line or an event is no reason to give up the client's tickets.
                }
                catch (Exception problem)
                {
                    first ??= problem;
                }
            }
            if (first != null && !hasEnded)
                Abort(first);
        }

        private void RunEffect(Effect effect)
        {
            switch (effect)
            {
                case Settled settled:
                    settled.Call.Settle(settled.Ticket, settled.Failure); // Runs no caller code inline.
                    break;
                case Resolve name:
                    var lookup = new Lookup(this, name.Host);
                    Lookups.Add(lookup);
                    lookup.Start();
                    break;
                case ConnectTo to:
                    Exit.Watch(this);
                    var opened = to.IsScout ? scout = new Connection(this, to) : connection = new Connection(this, to);
                    connectionsEnded.RemoveAll(ended => ended.IsCompleted);
                    connectionsEnded.Add(opened.Start());
                    break;
                case SendHello hello:
                    scout!.Hello = hello.Frame;
                    scout.StartWriting();
                    break;
                case Disconnect drop:
                    Forget(drop.Serial)?.Close();
                    break;
                case Notify notify:
                    if (events?.Offer(notify.Event) == false)
                        Log.Post(TraceLevel.Warning, "OnEvent is too slow: events are dropped while 1024 are waiting");
                    break;
                case LogLine line:
                    Log.Post(line.Level, line.Text);
                    break;
                case TicketLost lost:
                    Losses.Enqueue(lost.Source);
                    break;
                case CoreClosed _:
                    hasEnded = true;
                    Monitor.Pulse(gate);
                    events?.End();
                    Log.End();
                    Exit.Forget(this);
                    break;
            }
        }

        // Deadlines.

        private void Arm(long nowNs)
        {
            var nextNs = core.Deadlines.NextNs;
            if (nextNs >= armedNs || hasEnded)
                return;
            if (armedNs == Deadlines.Never)
                StartThread("timer", RunTimer);
            armedNs = WakeNs(nowNs);
            Monitor.Pulse(gate);
        }

        private long WakeNs(long nowNs) => Math.Max(nowNs, Math.Min(core.Deadlines.NextNs, nowNs + LongestSleepNs));

        /// <summary>Returns the time, after reporting any stall to the core.</summary>
        private long ReadClock()
        {
            var nowNs = Clock.NowNs();
            if (nowNs - armedNs > StallNs)
            {
                core.Stalled(nowNs - armedNs, nowNs);
                armedNs = nowNs;
                Monitor.Pulse(gate);
            }
            return nowNs;
        }

        /// <summary>Handles deadlines as they come, and returns when there is none left.</summary>
        private void RunTimer()
        {
            lock (gate)
            {
                try
                {
                    while (!hasEnded && core.Deadlines.NextNs != Deadlines.Never)
                    {
                        armedNs = WakeNs(ReadClock());
                        Monitor.Wait(gate, Clock.MsUntil(armedNs));
                        HandleTime();
                    }
                }
                finally
                {
                    armedNs = Deadlines.Never;
                }
            }
        }

        /// <summary>Fails the look-ups that have reached their time limit. Call it through <see cref="Do"/>.</summary>
        internal void AgeLookups(long nowNs)
        {
            for (var at = Lookups.Count - 1; at >= 0; at--)
                Lookups[at].OnTime(core, nowNs);
        }

        private void HandleTime()
        {
            try
            {
                Do((core, nowNs) =>
                {
                    core.OnTime(nowNs);
                    AgeLookups(nowNs);
                });
            }
            catch (TicketingException problem) when (IsShortage(problem))
            {
                // The client has already recovered.
            }
        }

        // Connection handling.

        /// <summary>Tells the core that a connection or an attempt to connect has failed.</summary>
        internal void OnDisconnected(ulong serial, Failure failure) => Do((core, nowNs) =>
        {
            Forget(serial);
            core.Disconnected(serial, failure, nowNs);
        });

        /// <summary>Removes and returns the current connection or scout with this serial number.</summary>
        private Connection? Forget(ulong serial)
        {
            Connection? found = null;
            if (connection?.Serial == serial)
                (found, connection) = (connection, null);
            else if (scout?.Serial == serial)
                (found, scout) = (scout, null);
            return found;
        }

        /// <summary>Moves the frames that are queued for a connection into the output.</summary>
        internal void TakeOutput(Connection to, Stream output)
        {
            lock (gate)
            {
                if (connection == to)
                {
                    var nowNs = Clock.NowNs();
                    // After a pause, the connection's end may be waiting unread. A release that is written then
                    // counts as sent, so the not_held for its resend would hide a loss (REQ-RESEND-RELEASED).
                    // The next call to Do wakes the writer again.
                    if (nowNs - to.WroteNs >= StallNs && to.IsReadable())
                        return;
                    to.WroteNs = nowNs;
                    core.WriteOutput(output, nowNs);
                    Arm(nowNs);
                }
                else
                {
                    output.Write(to.Hello);
                    to.Hello = null;
                }
            }
        }
    }
}
