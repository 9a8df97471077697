using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Ticketing.AspNetCore;

/// <summary>A hosted service that works only while it holds a key, so that one instance of an application runs it at a
/// time.</summary>
/// <remarks>The service waits for the key for as long as it takes, also while no server can be reached. After a loss, it
/// waits for the key again.</remarks>
/// <param name="client">The client.</param>
/// <param name="key">The key that all instances compete for.</param>
/// <param name="logger">Receives changes of leadership, and errors.</param>
/// <param name="lease">How soon another instance takes over after a crash. It is renewed automatically. Default: the
/// client's default lease.</param>
public abstract class LeaderService(ITicketingClient client, LockKey key, ILogger logger, TimeSpan? lease = null)
    : BackgroundService
{
    /// <summary>How long a standby waits before it asks again. An endless wait would fire the servers' alert for long
    /// waits.</summary>
    private static readonly TimeSpan Turn = TimeSpan.FromMinutes(5);

    /// <summary>The ticket of the latest call to <see cref="LeadAsync"/>.</summary>
    private volatile Ticket? held;

    private CancellationToken stopping;

    /// <summary>How long to pause before asking again after the server has refused the request. Default: 5
    /// seconds.</summary>
    protected virtual TimeSpan RetryDelay => TimeSpan.FromSeconds(5);

    /// <summary>Does the service's work. It is called each time that this instance gets the key.</summary>
    /// <remarks>If this method returns or throws while the ticket is held, the key is released and the service ends, like
    /// any <see cref="BackgroundService"/>.</remarks>
    /// <param name="ticket">The ticket. Pass its <see cref="Ticket.Token"/> to the protected resource.</param>
    /// <param name="cancellationToken">Cancelled when the ticket is lost or the application stops.</param>
    protected abstract Task LeadAsync(Ticket ticket, CancellationToken cancellationToken);

    /// <summary>Stops the service. If its work outlasts the client, the key stays locked until the lease
    /// ends.</summary>
    public override void Dispose()
    {
        // The host disposes of the client next. With ReleaseOnClose, that would release the ticket under the running work.
        if (stopping.IsCancellationRequested && held is { IsReleasedOnClose: true } ticket && ticket.Remaining > TimeSpan.Zero)
            LeaveToExpire(ticket);
        base.Dispose();
    }

    private void LeaveToExpire(Ticket ticket)
    {
        try
        {
            ticket.HandOver();
            logger.LogWarning("The work for {Key} has not ended, so the key stays locked until its lease ends", key);
        }
        catch (TicketingException)
        {
            // The ticket has just been released or lost.
        }
    }

    /// <inheritdoc/>
    protected sealed override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        stopping = stoppingToken;
        // A leader needs renewal, even if the client's defaults turn it off.
        var options = new AcquireOptions { Lease = lease, AutoExtend = true, WaitTimeout = Turn };
        while (true)
        {
            held = null;
            Task Lead(Ticket ticket, CancellationToken token)
            {
                held = ticket;
                logger.LogInformation("Leading {Key} with token {Token}", key, ticket.Token);
                return LeadAsync(ticket, token);
            }
            try
            {
                await client.WithTicketAsync(key, Lead, options, stoppingToken).ConfigureAwait(false);
                return;
            }
            catch (Exception problem) when (held?.LostReason is { } reason)
            {
                // Work that is cut short can fail in any way, such as by a database rejecting its token.
                logger.LogWarning(problem, "Stopped leading {Key}, because the ticket was lost ({Reason})", key, reason);
            }
            catch (TicketingException problem) when (held == null && problem.Kind == ErrorKind.Timeout)
            {
                logger.LogDebug("Still standing by for {Key}", key);
            }
            catch (TicketingException problem) when (held == null && problem.Kind is not (ErrorKind.InvalidArgument or
                                                                                          ErrorKind.Closed))
            {
                logger.LogError(problem, "Could not acquire {Key}; trying again in {Delay}", key, RetryDelay);
                await Task.Delay(RetryDelay, stoppingToken).ConfigureAwait(false);
            }
        }
    }
}
