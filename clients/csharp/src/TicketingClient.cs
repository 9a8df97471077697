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
        private readonly ClientDriver driver;

        /// <summary>Creates a client that connects on first use, so the server needn't be running
        /// yet.</summary>
        /// <param name="url">The same as for <see cref="ConnectAsync"/>.</param>
        /// <param name="options">The client's settings.</param>
        /// <exception cref="TicketingException"><see cref="ErrorKind.InvalidArgument"/>.</exception>
        public TicketingClient(string? url = null, ClientOptions? options = null)
            : this(Configuration.Driver(url, options ?? new ClientOptions()))
        {
        }

        internal TicketingClient(ClientDriver driver) => this.driver = driver;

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
        public static async Task<TicketingClient> ConnectAsync(string? url = null, ClientOptions? options = null,
                                                               CancellationToken cancellationToken = default)
        {
            cancellationToken.ThrowIfCancellationRequested();
            var client = new TicketingClient(url, options);
            var call = new Call();
            try
            {
                client.driver.Do((core, nowNs) => core.Open(call, nowNs));
                using (cancellationToken.Register(() => call.Cancel(cancellationToken)))
                    await call.Task.ConfigureAwait(false);
                return client;
            }
            catch
            {
                await client.DisposeAsync().ConfigureAwait(false);
                throw;
            }
        }

        /// <inheritdoc/>
        public async Task<Ticket> AcquireAsync(LockKey key, AcquireOptions? options = null,
                                               CancellationToken cancellationToken = default) =>
            await AcquireAsync(new[] { key }, Arguments.Terms(options), cancellationToken).ConfigureAwait(false);

        /// <inheritdoc/>
        public Task<Ticket?> TryAcquireAsync(LockKey key, AcquireOptions? options = null,
                                             CancellationToken cancellationToken = default) =>
            TryAsync(new[] { key }, isSet: false, options, cancellationToken);

        /// <inheritdoc/>
        public async Task<Ticket> AcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options = null,
                                                  CancellationToken cancellationToken = default) =>
            await AcquireAsync(keys, Arguments.Terms(Arguments.Unshared("a set", options)), cancellationToken)
                .ConfigureAwait(false);

        /// <inheritdoc/>
        public Task<Ticket?> TryAcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options = null,
                                                CancellationToken cancellationToken = default) =>
            TryAsync(keys, isSet: true, options, cancellationToken);

        /// <inheritdoc/>
        public Task<Ticket> AdoptAsync(string reference, AcquireOptions? options = null,
                                       CancellationToken cancellationToken = default) =>
            TicketAsync((core, call, nowNs) =>
            {
                var terms = Arguments.TermsWithoutWait(nameof(AdoptAsync), Arguments.Unshared(nameof(AdoptAsync), options), null);
                return core.Adopt(reference, terms, call, nowNs);
            }, cancellationToken);

        /// <inheritdoc/>
        public async Task<Inspection> InspectAsync(LockKey key, CancellationToken cancellationToken = default)
        {
            Request? request = null;
            await driver.CallAsync((core, call, nowNs) => request = core.Inspect(key, call, nowNs), cancellationToken)
                .ConfigureAwait(false);
            return request!.Inspection!;
        }

        /// <inheritdoc/>
        public Task PingAsync(CancellationToken cancellationToken = default) =>
            driver.CallAsync((core, call, nowNs) => core.Ping(call, nowNs), cancellationToken);

        /// <summary>Closes the client: cancels pending acquires, releases its tickets and
        /// disconnects.</summary>
        /// <remarks>
        /// This takes no more than about a second, even if no server is reachable. Pending calls fail with
        /// <see cref="ErrorKind.Closed"/>, and tickets that are still held are lost. It is safe to call this
        /// method more than once.
        /// </remarks>
        public async ValueTask DisposeAsync()
        {
            var endsNs = Clock.NowNs() + ConstantsGen.ClientCloseTimeoutMs * Time.NsPerMs;
            await driver.CloseAsync().ConfigureAwait(false);
            using var over = new CancellationTokenSource();
            await Task.WhenAny(Task.WhenAll(driver.Leftovers()), Task.Delay(Clock.MsUntil(endsNs), over.Token))
                .ConfigureAwait(false);
            over.Cancel();
        }

        /// <summary>Closes the client like <see cref="DisposeAsync"/>, but blocks this thread.</summary>
        public void Dispose()
        {
            var endsNs = Clock.NowNs() + ConstantsGen.ClientCloseTimeoutMs * Time.NsPerMs;
            driver.CloseAsync().GetAwaiter().GetResult();
            Task.WaitAll(driver.Leftovers(), Clock.MsUntil(endsNs));
        }

        private async Task<Ticket?> TryAsync(IEnumerable<LockKey> keys, bool isSet, AcquireOptions? options,
                                             CancellationToken cancellationToken)
        {
            var terms = Arguments.TermsWithoutWait("a try", isSet ? Arguments.Unshared("a set", options) : options,
                                                   ConstantsGen.WaitMsTry);
            try
            {
                return await AcquireAsync(keys, terms, cancellationToken).ConfigureAwait(false);
            }
            catch (TicketingException held) when (held.Kind == ErrorKind.Held)
            {
                return null;
            }
        }

        private Task<Ticket> AcquireAsync(IEnumerable<LockKey> keys, Terms terms, CancellationToken cancellationToken)
        {
            var all = keys?.ToArray() ?? throw Failure.Invalid("the keys are null");
            return TicketAsync((core, call, nowNs) => core.Acquire(all, terms, call, nowNs), cancellationToken);
        }

        private async Task<Ticket> TicketAsync(Func<ClientCore, Call, long, Request> start,
                                               CancellationToken cancellationToken)
        {
            var held = await driver.CallAsync(start, cancellationToken).ConfigureAwait(false);
            return new Ticket(driver, held!);
        }
    }
}
