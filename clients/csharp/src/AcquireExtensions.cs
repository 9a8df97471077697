using System;
using System.Collections.Generic;
using System.ComponentModel;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;

namespace Ticketing
{
    /// <summary>Overloads of the acquire calls of <see cref="ITicketingClient"/>. They throw the same errors as
    /// <see cref="ITicketingClient.AcquireAsync"/>.</summary>
    public static class AcquireExtensions
    {
        /// <summary>Acquires a key with the default options, waiting if necessary.</summary>
        public static Task<Ticket> AcquireAsync(
            this ITicketingClient client, LockKey key, CancellationToken cancellationToken) =>
            client.AcquireAsync(key, null, cancellationToken);

        /// <summary>Acquires up to 16 keys as a single ticket with the default options.</summary>
        public static Task<Ticket> AcquireSetAsync(
            this ITicketingClient client, IEnumerable<LockKey> keys, CancellationToken cancellationToken) =>
            client.AcquireSetAsync(keys, null, cancellationToken);

        /// <summary>Acquires up to 16 string keys as a single ticket with the default options.</summary>
        public static Task<Ticket> AcquireSetAsync(
            this ITicketingClient client, IEnumerable<string> keys, CancellationToken cancellationToken) =>
            client.AcquireSetAsync(keys, null, cancellationToken);

        /// <summary>Acquires a key without waiting. Returns null if the key is already held.</summary>
        public static Task<Ticket?> TryAcquireAsync(
            this ITicketingClient client, LockKey key, CancellationToken cancellationToken) =>
            client.TryAcquireAsync(key, null, cancellationToken);

        /// <summary>Acquires a set of keys without waiting. Returns null if any is already held.</summary>
        public static Task<Ticket?> TryAcquireSetAsync(
            this ITicketingClient client, IEnumerable<LockKey> keys, CancellationToken cancellationToken) =>
            client.TryAcquireSetAsync(keys, null, cancellationToken);

        /// <summary>Acquires a set of string keys without waiting. Returns null if any is already held.</summary>
        public static Task<Ticket?> TryAcquireSetAsync(
            this ITicketingClient client, IEnumerable<string> keys, CancellationToken cancellationToken) =>
            client.TryAcquireSetAsync(keys, null, cancellationToken);

        /// <summary>Acquires up to 16 string keys as a single ticket, with options written as <c>new() { … }</c>.</summary>
        [EditorBrowsable(EditorBrowsableState.Never)]
        public static Task<Ticket> AcquireSetAsync(
            this ITicketingClient client, IEnumerable<string> keys, InferredAcquireOptions? options) =>
            client.AcquireSetAsync(keys, options, CancellationToken.None);

        /// <summary>Acquires a set of string keys without waiting, with options written as <c>new() { … }</c>.</summary>
        [EditorBrowsable(EditorBrowsableState.Never)]
        public static Task<Ticket?> TryAcquireSetAsync(
            this ITicketingClient client, IEnumerable<string> keys, InferredAcquireOptions? options) =>
            client.TryAcquireSetAsync(keys, options, CancellationToken.None);

        /// <summary>Takes over a ticket that another client handed over, with the default options.</summary>
        public static Task<Ticket> AdoptAsync(
            this ITicketingClient client, string reference, CancellationToken cancellationToken) =>
            client.AdoptAsync(reference, null, cancellationToken);

        /// <summary>Waits for a key for a limited time. Returns null if a server ended the wait.</summary>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Timeout"/> if no server answered in time.</exception>
        public static Task<Ticket?> TryAcquireAsync(
            this ITicketingClient client, LockKey key, TimeSpan timeout, CancellationToken cancellationToken) =>
            client.TryAcquireAsync(key, timeout, null, cancellationToken);

        /// <summary>Waits for a key for a limited time. Returns null if a server ended the wait.</summary>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Timeout"/> if no server answered in time.</exception>
        public static Task<Ticket?> TryAcquireAsync(
            this ITicketingClient client, LockKey key, TimeSpan timeout, AcquireOptions? options = null,
            CancellationToken cancellationToken = default) =>
            client is TicketingClient own
                ? own.TakeAsync(new[] { key }, options, given => Arguments.Terms(Timed(timeout, given)), isTry: true,
                                cancellationToken)
                : TryAsync(timeout, options, timed => client.AcquireAsync(key, timed, cancellationToken));

        /// <summary>Waits for a set of keys for a limited time. Returns null if a server ended the wait.</summary>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Timeout"/> if no server answered in time.</exception>
        public static Task<Ticket?> TryAcquireSetAsync(
            this ITicketingClient client, IEnumerable<LockKey> keys, TimeSpan timeout, AcquireOptions? options = null,
            CancellationToken cancellationToken = default) =>
            client is TicketingClient own
                ? own.TakeAsync(keys, options, given => Arguments.Terms(Arguments.Unshared("a set", Timed(timeout, given))),
                                isTry: true, cancellationToken)
                : TryAsync(timeout, options, timed => client.AcquireSetAsync(keys, timed, cancellationToken));

        /// <summary>Waits for a set of string keys for a limited time. Returns null if a server ended the wait.</summary>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Timeout"/> if no server answered in time.</exception>
        public static Task<Ticket?> TryAcquireSetAsync(
            this ITicketingClient client, IEnumerable<string> keys, TimeSpan timeout, AcquireOptions? options = null,
            CancellationToken cancellationToken = default) =>
            client.TryAcquireSetAsync(keys?.Select(key => new LockKey(key))!, timeout, options, cancellationToken);

        private static AcquireOptions Timed(TimeSpan timeout, AcquireOptions? options)
        {
            if (options != null && (options.WaitForever || options.WaitTimeout != null))
                throw Failure.Invalid("the call has its own timeout: remove WaitTimeout and WaitForever");
            var timed = options?.Copy() ?? new AcquireOptions();
            timed.WaitTimeout = timeout;
            return timed;
        }

        private static async Task<Ticket?> TryAsync(TimeSpan timeout, AcquireOptions? options,
                                                    Func<AcquireOptions, Task<Ticket>> acquire)
        {
            try
            {
                return await acquire(Timed(timeout, options)).ConfigureAwait(false);
            }
            catch (TicketingException late) when (late.EndedByServer)
            {
                return null;
            }
        }
    }
}
