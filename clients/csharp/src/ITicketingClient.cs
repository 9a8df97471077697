using System;
using System.Collections.Generic;
using System.Threading;
using System.Threading.Tasks;

namespace Ticketing
{
    /// <summary>The interface implemented by <see cref="TicketingClient"/>.</summary>
    /// <remarks>In tests, use the client provided by <see cref="Testing.FakeServer"/>.</remarks>
    public interface ITicketingClient : IAsyncDisposable, IDisposable
    {
        /// <summary>Closes the client, and blocks until it is closed.</summary>
        void IDisposable.Dispose() => DisposeAsync().AsTask().GetAwaiter().GetResult();

        /// <summary>Acquires a key, waiting if necessary, and returns a ticket.</summary>
        /// <exception cref="TicketingException">
        /// The error kind is <see cref="ErrorKind.Timeout"/> (<see cref="ErrorKind.Held"/> if the wait
        /// timeout is zero), <see cref="ErrorKind.Overloaded"/>, <see cref="ErrorKind.Auth"/>, <see
        /// cref="ErrorKind.InvalidArgument"/> or <see cref="ErrorKind.Closed"/>. It is <see
        /// cref="ErrorKind.Lost"/> if the lease expired before the client received the grant. With a zero
        /// timeout, the call can also fail with <see cref="ErrorKind.Connection"/>.
        /// </exception>
        /// <exception cref="OperationCanceledException">The call was cancelled. No waiter or ticket is left
        /// behind.</exception>
        Task<Ticket> AcquireAsync(LockKey key, AcquireOptions? options = null, CancellationToken cancellationToken = default);

        /// <summary>Acquires a key without waiting. Returns null if the key is already held.</summary>
        /// <exception cref="TicketingException">The same errors as <see cref="AcquireAsync"/>.</exception>
        Task<Ticket?> TryAcquireAsync(LockKey key, AcquireOptions? options = null,
                                      CancellationToken cancellationToken = default);

        /// <summary>Acquires up to 16 keys as a single ticket, waiting if necessary.</summary>
        /// <remarks>
        /// The keys are acquired atomically, and requests for overlapping sets never deadlock. While this
        /// request is waiting, later requests can't acquire any of its keys, even those that are free.
        /// </remarks>
        /// <exception cref="TicketingException">The same errors as <see cref="AcquireAsync"/>.</exception>
        Task<Ticket> AcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options = null,
                                     CancellationToken cancellationToken = default);

        /// <summary>Acquires a set of keys as a single ticket, without waiting. Returns null if any of the
        /// keys is already held.</summary>
        /// <exception cref="TicketingException">The same errors as <see cref="AcquireAsync"/>.</exception>
        Task<Ticket?> TryAcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options = null,
                                         CancellationToken cancellationToken = default);

        /// <summary>Takes over a ticket that another client handed over.</summary>
        /// <param name="reference">The reference returned by <see cref="Ticket.HandOver"/>. Use each
        /// reference only once; the server does not enforce this.</param>
        /// <param name="options">The lease options for the adopted ticket.</param>
        /// <param name="cancellationToken">Cancels the call. If this client has already adopted the ticket,
        /// the ticket is released. Otherwise, it is left as it is.</param>
        /// <exception cref="TicketingException"><see cref="ErrorKind.NotHeld"/> if the ticket has expired or
        /// been released.</exception>
        Task<Ticket> AdoptAsync(string reference, AcquireOptions? options = null,
                                CancellationToken cancellationToken = default);

        /// <summary>Returns who holds a key, and how many wait for it.</summary>
        /// <remarks>The answer is only a hint, because the key can change hands at any time.</remarks>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Connection"/> if the server does not
        /// respond in time, <see cref="ErrorKind.Auth"/> if the secret may not use the key, or <see
        /// cref="ErrorKind.InvalidArgument"/> if the key is invalid or the cluster's upgrade is incomplete.</exception>
        Task<Inspection> InspectAsync(LockKey key, CancellationToken cancellationToken = default) =>
            throw new NotSupportedException($"{GetType()} does not implement {nameof(InspectAsync)}");

        /// <summary>Checks that the server responds.</summary>
        /// <exception cref="TicketingException"><see cref="ErrorKind.Connection"/> if the server does not
        /// respond in time.</exception>
        Task PingAsync(CancellationToken cancellationToken = default);
    }
}
