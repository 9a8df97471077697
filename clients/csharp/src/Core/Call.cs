using System;
using System.Threading;
using System.Threading.Tasks;

namespace Ticketing.Core
{
    /// <summary>A pending client call. Only its first outcome counts.</summary>
    internal interface ICall
    {
        void Settle(HeldTicket? ticket, Failure? failure);
    }

    /// <summary>A call whose task the program can have.</summary>
    /// <remarks>Completing the task wakes a blocked caller directly. An async method in between would need a pool
    /// thread, and blocked callers may occupy them all.</remarks>
    internal class Call<T> : ICall
    {
        private readonly TaskCompletionSource<T> source =
            new TaskCompletionSource<T>(TaskCreationOptions.RunContinuationsAsynchronously);

        private readonly Func<HeldTicket?, T> result;

        internal Call(Func<HeldTicket?, T> result) => this.result = result;

        internal Task<T> Task => source.Task;

        /// <summary>The task to return to the program.</summary>
        /// <remarks>Completing a task calls the context or scheduler that awaits it. That is the program's code, so
        /// it must not happen under the client's lock.</remarks>
        internal Task<T> CallersTask =>
            SynchronizationContext.Current == null && TaskScheduler.Current == TaskScheduler.Default ? Task : ViaPoolAsync();

        /// <summary>Whether a held key, or a wait that a server ends, gives null instead of an error.</summary>
        internal bool IsTry { get; set; }

        /// <summary>The registration with the caller's cancellation token, which ends with the call.</summary>
        internal CancellationTokenRegistration Registration { get; set; }

        public void Settle(HeldTicket? ticket, Failure? failure)
        {
            if (failure == null)
                source.TrySetResult(result(ticket));
            else if (IsTry && (failure.Kind == ErrorKind.Held || failure.EndedByServer))
                source.TrySetResult(default!);
            else
                source.TrySetException(failure.ToException());
            _ = Registration.DisposeAsync(); // Dispose would wait for a callback that is waiting for the client's lock.
        }

        /// <summary>Cancels the call. Returns false if it has already completed.</summary>
        internal bool Cancel(CancellationToken cancellationToken) =>
            source.TrySetCanceled(cancellationToken);

        private async Task<T> ViaPoolAsync() => await Task.ConfigureAwait(false);
    }

    /// <summary>A call whose result is the core's own.</summary>
    internal sealed class Call : Call<HeldTicket?>
    {
        internal Call() : base(ticket => ticket)
        {
        }

        /// <summary>Returns the task of an async method that has thrown this exception.</summary>
        internal static async Task<T> FailedAsync<T>(Exception problem) =>
            await System.Threading.Tasks.Task.FromException<T>(problem).ConfigureAwait(false);
    }
}
