using Microsoft.Extensions.Diagnostics.HealthChecks;

namespace Ticketing.AspNetCore;

/// <summary>Reports whether a server answers within the client's reply timeout, and grants keys.</summary>
internal sealed class TicketingHealthCheck(ITicketingClient client) : IHealthCheck
{
    /// <summary>Any key shows a pause, and this one fits behind the longest prefix.</summary>
    private const string Key = "h";

    public async Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken)
    {
        try
        {
            await client.PingAsync(cancellationToken).ConfigureAwait(false);
            return await FindPauseAsync(cancellationToken).ConfigureAwait(false) is { } pause
                ? new HealthCheckResult(context.Registration.FailureStatus, pause)
                : HealthCheckResult.Healthy();
        }
        catch (TicketingException problem) when (problem is { Kind: ErrorKind.Closed, InnerException: not null })
        {
            return new HealthCheckResult(context.Registration.FailureStatus, $"{problem.Message} (restart the process)", problem);
        }
        catch (TicketingException problem)
        {
            return new HealthCheckResult(context.Registration.FailureStatus, problem.Message, problem);
        }
    }

    private async Task<string?> FindPauseAsync(CancellationToken token)
    {
        try
        {
            return HostedClient.DescribePause(await client.InspectAsync(Key, token).ConfigureAwait(false));
        }
        catch (Exception problem) when (problem is NotSupportedException or NotImplementedException or
                                        TicketingException { Kind: ErrorKind.Auth })
        {
            return null; // A mock can't inspect, or the secret may not use this key.
        }
    }
}
