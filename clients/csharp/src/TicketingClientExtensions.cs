using System;
using System.Collections.Generic;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;

namespace Ticketing
{
    /// <summary>Convenience methods for <see cref="ITicketingClient"/>.</summary>
    public static class TicketingClientExtensions
    {
        /// <summary>Acquires a key, runs a callback, and then releases the key.</summary>
        /// <param name="client">The client.</param>
        /// <param name="key">The key to hold while the callback runs.</param>
        /// <param name="body">The callback. It receives the ticket and a cancellation token that is cancelled
        /// if the ticket is lost.</param>
        /// <param name="options">Options for acquiring the key.</param>
        /// <param name="cancellationToken">Cancels both the wait for the key and the callback.</param>
        /// <exception cref="TicketingException">The same errors as <see
        /// cref="ITicketingClient.AcquireAsync"/>, plus <see cref="ErrorKind.Lost"/> if the ticket was lost
        /// while the callback was running. An exception thrown by the callback takes precedence.</exception>
        public static Task WithTicketAsync(this ITicketingClient client, LockKey key,
                                           Func<Ticket, CancellationToken, Task> body, AcquireOptions? options = null,
                                           CancellationToken cancellationToken = default) =>
            client.WithTicketAsync(key, WithValue(body), options, cancellationToken);

        /// <summary>Runs a callback while holding a key, then releases the key and returns the callback's
        /// result.</summary>
        /// <exception cref="TicketingException">The same errors as the non-generic overload.</exception>
        public static async Task<T> WithTicketAsync<T>(this ITicketingClient client, LockKey key,
                                                       Func<Ticket, CancellationToken, Task<T>> body,
                                                       AcquireOptions? options = null,
                                                       CancellationToken cancellationToken = default)
        {
            var ticket = await client.AcquireAsync(key, options, cancellationToken).ConfigureAwait(false);
            return await ticket.HoldAsync(body, cancellationToken).ConfigureAwait(false);
        }

        /// <summary>Atomically acquires up to 16 keys, runs a callback, and then releases the keys.</summary>
        /// <param name="client">The client.</param>
        /// <param name="keys">The keys to hold while the callback runs.</param>
        /// <param name="body">The callback. It receives the ticket and a cancellation token that is cancelled
        /// if the ticket is lost.</param>
        /// <param name="options">Options for acquiring the keys.</param>
        /// <param name="cancellationToken">Cancels both the wait for the keys and the callback.</param>
        /// <exception cref="TicketingException">The same errors as for a single key.</exception>
        public static Task WithTicketSetAsync(this ITicketingClient client, IEnumerable<LockKey> keys,
                                              Func<Ticket, CancellationToken, Task> body, AcquireOptions? options = null,
                                              CancellationToken cancellationToken = default) =>
            client.WithTicketSetAsync(keys, WithValue(body), options, cancellationToken);

        /// <summary>Atomically acquires up to 16 keys, runs a callback, and then releases the keys. Returns
        /// the callback's result.</summary>
        /// <exception cref="TicketingException">The same errors as for a single key.</exception>
        public static async Task<T> WithTicketSetAsync<T>(this ITicketingClient client, IEnumerable<LockKey> keys,
                                                          Func<Ticket, CancellationToken, Task<T>> body,
                                                          AcquireOptions? options = null,
                                                          CancellationToken cancellationToken = default)
        {
            var ticket = await client.AcquireSetAsync(keys, options, cancellationToken).ConfigureAwait(false);
            return await ticket.HoldAsync(body, cancellationToken).ConfigureAwait(false);
        }

        /// <summary>Atomically acquires up to 16 string keys, runs a callback, and then releases the
        /// keys.</summary>
        /// <exception cref="TicketingException">The same errors as for a single key.</exception>
        public static Task WithTicketSetAsync(this ITicketingClient client, IEnumerable<string> keys,
                                              Func<Ticket, CancellationToken, Task> body, AcquireOptions? options = null,
                                              CancellationToken cancellationToken = default) =>
            client.WithTicketSetAsync(keys.Select(key => new LockKey(key)), body, options, cancellationToken);

        /// <summary>Atomically acquires up to 16 keys, runs a callback, and then releases the keys. Returns
        /// the callback's result.</summary>
        /// <exception cref="TicketingException">The same errors as for a single key.</exception>
        public static Task<T> WithTicketSetAsync<T>(this ITicketingClient client, IEnumerable<string> keys,
                                                    Func<Ticket, CancellationToken, Task<T>> body,
                                                    AcquireOptions? options = null,
                                                    CancellationToken cancellationToken = default) =>
            client.WithTicketSetAsync(keys.Select(key => new LockKey(key)), body, options, cancellationToken);

        /// <summary>Acquires up to 16 string keys as a single ticket, waiting if necessary.</summary>
        /// <exception cref="TicketingException">The same errors as <see
        /// cref="ITicketingClient.AcquireAsync"/>.</exception>
        public static Task<Ticket> AcquireSetAsync(this ITicketingClient client, IEnumerable<string> keys,
                                                   AcquireOptions? options = null,
                                                   CancellationToken cancellationToken = default) =>
            client.AcquireSetAsync(keys.Select(key => new LockKey(key)), options, cancellationToken);

        /// <summary>Acquires a set of string keys as one ticket, without waiting. Returns null if any of the
        /// keys is already held.</summary>
        /// <exception cref="TicketingException">The same errors as <see
        /// cref="ITicketingClient.AcquireAsync"/>.</exception>
        public static Task<Ticket?> TryAcquireSetAsync(this ITicketingClient client, IEnumerable<string> keys,
                                                       AcquireOptions? options = null,
                                                       CancellationToken cancellationToken = default) =>
            client.TryAcquireSetAsync(keys.Select(key => new LockKey(key)), options, cancellationToken);

        private static Func<Ticket, CancellationToken, Task<bool>> WithValue(Func<Ticket, CancellationToken, Task> body) =>
            async (ticket, token) =>
            {
                await body(ticket, token).ConfigureAwait(false);
                return true; // The value is ignored.
            };
    }
}
