// Commit 0985f19c added no names, but lets a URL begin with a byte order mark.
// This program must keep working unchanged.
using Ticketing;

var url = Environment.GetEnvironmentVariable("TICKETING_URL");
using var client = new TicketingClient($"\uFEFF{url}", new() { KeyPrefix = "0985f19c/" });
using var ticket = await client.AcquireAsync("job");
if (ticket.Key != "job")
    throw new Exception("failed: a URL with a byte order mark");
