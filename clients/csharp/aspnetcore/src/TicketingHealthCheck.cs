using Microsoft.Extensions.Diagnostics.HealthChecks;

namespace Ticketing.AspNetCore;

/// <summary>Reports whether a server answers within the client's reply timeout, and grants keys.</summary>
internal sealed class TicketingHealthCheck(ITicketingClient client) : IHealthCheck
{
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
            return HostedClient.DescribePause(await client.InspectAsync("health", token).ConfigureAwait(false));
        }
        catch (Exception problem) when (problem is NotSupportedException or NotImplementedException or
                                        TicketingException { Kind: ErrorKind.InvalidArgument or ErrorKind.Auth })
        {
            return null; // A cluster's upgrade is incomplete, a mock can't inspect, or the secret may not use this key.
        }
    }
}
