using Ticketing;
using Ticketing.AspNetCore;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddTicketing().AddHostedService<Reports>();
var app = builder.Build();
app.MapHealthChecks("/health");
app.Run();

class Reports(ITicketingClient client, ILogger<Reports> logger) : LeaderService(client, "reports", logger)
{
    protected override async Task LeadAsync(Ticket ticket, CancellationToken token)
    {
        while (!token.IsCancellationRequested)
            await Report.BuildAsync(ticket.Token, token);
    }
}
