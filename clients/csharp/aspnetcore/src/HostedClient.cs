namespace Ticketing.AspNetCore;

/// <summary>The client that applications get. It traces acquire calls, and reports a key as held only if a server that
/// is granting keys says so.</summary>
internal sealed class HostedClient(ITicketingClient client, Telemetry telemetry) : ITicketingClient
{
    /// <summary>How long a timed wait may overrun to find out why it has failed.</summary>
    private static readonly TimeSpan CheckLimit = TimeSpan.FromSeconds(1);

    public Task<Ticket> AcquireAsync(LockKey key, AcquireOptions? options, CancellationToken token) =>
        TakeAsync([key], options, () => client.AcquireAsync(key, options, token)!, token)!;

    public Task<Ticket?> TryAcquireAsync(LockKey key, AcquireOptions? options, CancellationToken token) =>
        TakeAsync([key], options, () => client.TryAcquireAsync(key, options, token), token);

    public Task<Ticket> AcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options, CancellationToken token)
    {
        var all = keys?.ToArray() ?? [];
        return TakeAsync(all, options, () => client.AcquireSetAsync(all, options, token)!, token)!;
    }

    public Task<Ticket?> TryAcquireSetAsync(IEnumerable<LockKey> keys, AcquireOptions? options, CancellationToken token)
    {
        var all = keys?.ToArray() ?? [];
        return TakeAsync(all, options, () => client.TryAcquireSetAsync(all, options, token), token);
    }

    public Task<Ticket> AdoptAsync(string reference, AcquireOptions? options, CancellationToken token) =>
        client.AdoptAsync(reference, options, token);

    public Task<Inspection> InspectAsync(LockKey key, CancellationToken token) => client.InspectAsync(key, token);

    public Task PingAsync(CancellationToken token) => client.PingAsync(token);

    public ValueTask DisposeAsync() => client.DisposeAsync();

    public void Dispose() => client.Dispose();

    /// <summary>Returns null unless the server has paused its grants.</summary>
    internal static string? DescribePause(Inspection? found) => found?.PausedFor > TimeSpan.Zero
        ? $"the server has paused all grants for {Math.Ceiling(found.PausedFor.TotalSeconds)} s"
        : null;

    private Task<Ticket?> TakeAsync(LockKey[] keys, AcquireOptions? options, Func<Task<Ticket?>> acquire,
                                    CancellationToken token) => telemetry.TraceAsync(keys, async () =>
    {
        try
        {
            return await acquire().ConfigureAwait(false) ?? await CheckRefusalAsync(keys, options, token).ConfigureAwait(false);
        }
        catch (TicketingException refusal) when (refusal.IsTimeout)
        {
            using var limited = CancellationTokenSource.CreateLinkedTokenSource(token);
            if (refusal.Kind == ErrorKind.Timeout)
                limited.CancelAfter(CheckLimit);
            try
            {
                if (await CheckRefusalAsync(keys, options, limited.Token).ConfigureAwait(false) is { } ticket)
                    return ticket;
            }
            catch (OperationCanceledException)
            {
                token.ThrowIfCancellationRequested();
                throw new TicketingException(ErrorKind.Connection, $"no answer from a server: {refusal.Message}",
                                             refusal.InnerException);
            }
            if (refusal.EndedByServer)
                throw;
            // The wait ended without an answer, but a server has since said that the keys are held.
            throw new TicketingException(refusal.Kind, $"the wait for {Core.Arguments.Quoted(keys)} ended without a grant",
                                         reason: null, refusal, endedByServer: true);
        }
    });

    /// <summary>Returns null if someone else has the keys, or a ticket if they turn out to be free.</summary>
    /// <remarks>A refusal alone proves nothing: a wait also ends while no server can be reached, and a restarted server
    /// may grant nothing for a while.</remarks>
    /// <exception cref="TicketingException"><see cref="ErrorKind.Connection"/> in both of these cases.</exception>
    private async Task<Ticket?> CheckRefusalAsync(LockKey[] keys, AcquireOptions? options, CancellationToken token)
    {
        var found = await client.InspectAsync(keys[0], token).ConfigureAwait(false);
        if (DescribePause(found) is { } pause)
            throw new TicketingException(ErrorKind.Connection, pause);
        if (found.HolderCount > 0 && options?.Limit == null && options?.Shared != true)
            return null;
        var once = new AcquireOptions
        {
            Lease = options?.Lease,
            AutoExtend = options?.AutoExtend,
            Limit = options?.Limit,
            Shared = options?.Shared ?? false,
        };
        var again = keys is [var key] ? client.TryAcquireAsync(key, once, token) : client.TryAcquireSetAsync(keys, once, token);
        return await again.ConfigureAwait(false);
    }
}
