using Ticketing;
using Ticketing.AspNetCore;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddTicketing().AddHostedService<Reports>();
var app = builder.Build();
app.MapHealthChecks("/health");
app.MapPost("/reports/{id}", (int id, ITicketingClient client, CancellationToken aborted) =>
    client.WithTicketAsync($"reports/{id}", (ticket, token) => Report.BuildAsync(ticket.Token, token),
                           new AcquireOptions { WaitTimeout = TimeSpan.FromSeconds(30) }, aborted));
app.Run();

class Reports(ITicketingClient client, ILogger<Reports> logger) : LeaderService(client, "reports/leader", logger)
{
    protected override async Task LeadAsync(Ticket ticket, CancellationToken token)
    {
        while (!token.IsCancellationRequested)
            await Report.BuildAsync(ticket.Token, token);
    }
}
