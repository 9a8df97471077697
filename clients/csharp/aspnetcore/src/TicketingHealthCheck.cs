using Microsoft.Extensions.Diagnostics.HealthChecks;

namespace Ticketing.AspNetCore;

/// <summary>Reports whether a server answers within the client's reply timeout.</summary>
internal sealed class TicketingHealthCheck(ITicketingClient client) : IHealthCheck
{
    public async Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken)
    {
        try
        {
            await client.PingAsync(cancellationToken).ConfigureAwait(false);
            return HealthCheckResult.Healthy();
        }
        catch (TicketingException problem)
        {
            return new HealthCheckResult(context.Registration.FailureStatus, problem.Message, problem);
        }
    }
}
