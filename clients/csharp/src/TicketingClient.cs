using System;
using System.Collections.Generic;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;
using Ticketing.Driver;

namespace Ticketing
{
    /// <summary>A client for a Ticketing server. It is thread-safe and supports any number of concurrent
    /// calls.</summary>
    /// <remarks>
    /// The client uses a single connection. Losing the connection is not an error: the client reconnects,
    /// waiting calls keep their places in the queue, and release requests are retried until the server
    /// replies. Dispose of the client when you no longer need it.
    /// </remarks>
    public sealed class TicketingClient : ITicketingClient
    {
        /// <summary>How long a close waits for the logger. The close's own second is over when it warns of unreleased
        /// tickets, and the program may exit next.</summary>
        private const int LogDrainMs = 1000;

        private readonly ClientDriver driver;
        private readonly Func<HeldTicket?, Ticket> toTicket;

        /// <summary>Creates a client that connects on first use, so the server needn't be running
        /// yet.</summary>
        /// <param name="url">The same as for <see cref="ConnectAsync"/>.</param>
        /// <param name="options">The client's settings, without <see cref="ClientOptions.ConnectFor"/>.</param>
        /// <exception cref="TicketingException"><see cref="ErrorKind.InvalidArgument"/>.</exception>
        public TicketingClient(string? url = null, ClientOptions? options = null)
            : this(LazyDriver(url, options ?? new ClientOptions()))
        {
        }

        internal TicketingClient(ClientDriver driver)
        {
            this.driver = driver;
            toTicket = held => new Ticket(driver, held!);
        }

        internal ClientDriver Driver => driver;

        /// <summary>Creates a client and connects it.</summary>
        /// <param name="url"><c>ticketing://host:port,host:port</c>, <c>ticketings://…</c> for TLS, or
        /// <c>ticketing+unix:///path</c>. Default: the environment variable <c>TICKETING_URL</c>, or else
        /// <c>ticketing://127.0.0.1:5225</c>.</param>
        /// <param name="options">The client's settings.</param>
        /// <param name="cancellationToken">Cancels the connection attempt.</param>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Connection"/> if no server could be
        /// reached, <see cref="ErrorKind.Auth"/> if the secret is wrong, or <see
        /// cref="ErrorKind.InvalidArgument"/>.</exception>
        public static Task<TicketingClient> ConnectAsync(string? url = null, ClientOptions? options = null,
                                                         CancellationToken cancellationToken = default)
        {
            try
            {
                cancellationToken.ThrowIfCancellationRequested();
                var client = new TicketingClient(Configuration.Driver(url, options ?? new ClientOptions()));
                var opened = new TaskCompletionSource<TicketingClient>(TaskCreationOptions.RunContinuationsAsynchronously);
                // The pool won't do, because all of its threads may be blocked on this task.
                Threads.Start("open", () =>
                {
                    try
                    {
                        client.Open(cancellationToken);
                        opened.SetResult(client);
                    }
                    catch (OperationCanceledException)
                    {
                        opened.TrySetCanceled(cancellationToken);
                    }
                    catch (Exception problem)
                    {
                        opened.TrySetException(problem);
                    }
                });
                return opened.Task;
            }
            catch (Exception problem)
            {
                return Call.FailedAsync<TicketingClient>(problem);
            }
        }

        /// <inheritdoc/>
        public Task<Ticket> AcquireAsync(LockKey key, AcquireOptions? options = null,
                                         CancellationToken cancellationToken = default) =>
            TakeAsync(new[] { key }, options, given => Arguments.Terms(given), isTry: false, cancellationToken)!;

        /// <inheritdoc/>
        public Task<Ticket?> TryAcquireAsync(LockKey key, AcquireOptions? options = null,
                                             CancellationToken cancellationToken = default) =>
            TakeAsync(new[] { key }, options, given => TryTerms(given), isTry: true, cancellationToken);

        /// <inheritdoc/>
        public Task<Ticket> AcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options = null,
                                            CancellationToken cancellationToken = default) =>
            TakeAsync(keys, options, given => Arguments.Terms(Arguments.Unshared("a set", given)), isTry: false,
                      cancellationToken)!;

        /// <inheritdoc/>
        public Task<Ticket?> TryAcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options = null,
                                                CancellationToken cancellationToken = default) =>
            TakeAsync(keys, options, given => TryTerms(Arguments.Unshared("a set", given)), isTry: true, cancellationToken);

        /// <inheritdoc/>
        public Task<Ticket> AdoptAsync(string reference, AcquireOptions? options = null,
                                       CancellationToken cancellationToken = default) =>
            driver.CallAsync(new Call<Ticket>(toTicket), (core, call, nowNs) =>
            {
                var terms = Arguments.TermsWithoutWait(nameof(AdoptAsync), Arguments.Unshared(nameof(AdoptAsync), options), null);
                return core.Adopt(reference, terms, call, nowNs);
            }, cancellationToken);

        /// <inheritdoc/>
        public Task<Inspection> InspectAsync(LockKey key, CancellationToken cancellationToken = default)
        {
            Request? request = null;
            return driver.CallAsync(new Call<Inspection>(_ => request!.Inspection!),
                                    (core, call, nowNs) => request = core.Inspect(key, call, nowNs), cancellationToken);
        }

        /// <inheritdoc/>
        public Task PingAsync(CancellationToken cancellationToken = default) =>
            driver.CallAsync(new Call(), (core, call, nowNs) => core.Ping(call, nowNs), cancellationToken);

        /// <summary>Closes the client: cancels pending acquires, marks held tickets as lost and
        /// disconnects.</summary>
        /// <remarks>
        /// This takes no more than about a second, even if no server is reachable, or about five if the
        /// program keeps being paused. Pending calls fail with <see cref="ErrorKind.Closed"/>. Holders can release
        /// their tickets in that second. Any other ticket keeps its key until its lease ends, because its work may
        /// still be running, unless <see cref="ClientOptions.ReleaseOnClose"/> is on. It is safe to call this method
        /// more than once.
        /// </remarks>
        public async ValueTask DisposeAsync()
        {
            var endsNs = Clock.NowNs() + ConstantsGen.ClientCloseTimeoutMs * Time.NsPerMs;
            await driver.CloseAsync().ConfigureAwait(false);
            await WaitAsync(driver.Log.DrainedAsync(), LogDrainMs).ConfigureAwait(false);
            await WaitAsync(Task.WhenAll(driver.ConnectionsEnded()), Clock.MsUntil(endsNs)).ConfigureAwait(false);
        }

        /// <summary>Closes the client like <see cref="DisposeAsync"/>, but blocks this thread.</summary>
        public void Dispose()
        {
            var endsNs = Clock.NowNs() + ConstantsGen.ClientCloseTimeoutMs * Time.NsPerMs;
            driver.CloseAsync().GetAwaiter().GetResult();
            driver.Log.DrainedAsync().Wait(LogDrainMs);
            Task.WaitAll(driver.ConnectionsEnded(), Clock.MsUntil(endsNs));
        }

        /// <summary>Acquires keys, with the terms that <paramref name="check"/> makes of the options.</summary>
        internal Task<Ticket?> TakeAsync(IEnumerable<LockKey>? keys, AcquireOptions? options, Func<AcquireOptions?, Terms> check,
                                         bool isTry, CancellationToken cancellationToken)
        {
            try
            {
                var terms = check(options);
                var all = keys?.ToArray() ?? throw Failure.Invalid("the keys are null");
                return driver.CallAsync(new Call<Ticket?>(toTicket) { IsTry = isTry },
                                        (core, call, nowNs) => core.Acquire(all, terms, call, nowNs), cancellationToken);
            }
            catch (Exception problem)
            {
                return Call.FailedAsync<Ticket?>(problem);
            }
        }

        private static async Task WaitAsync(Task task, int limitMs)
        {
            using var over = new CancellationTokenSource();
            await Task.WhenAny(task, Task.Delay(limitMs, over.Token)).ConfigureAwait(false);
            over.Cancel();
        }

        private static ClientDriver LazyDriver(string? url, ClientOptions options)
        {
            if (options.ConnectFor != TimeSpan.Zero)
                throw Failure.Invalid("remove ConnectFor, because the client connects on first use");
            return Configuration.Driver(url, options);
        }

        private static Terms TryTerms(AcquireOptions? options) =>
            Arguments.TermsWithoutWait("a try", options, ConstantsGen.WaitMsTry);

        private void Open(CancellationToken cancellationToken)
        {
            var call = new Call();
            try
            {
                driver.Do((core, nowNs) => core.Open(call, nowNs));
                using (cancellationToken.Register(() => call.Cancel(cancellationToken)))
                    call.Task.GetAwaiter().GetResult();
            }
            catch
            {
                Dispose();
                throw;
            }
        }
    }
}
