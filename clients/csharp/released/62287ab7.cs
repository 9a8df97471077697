// Commit 62287ab7 added no names, but changed how connecting is cancelled.
// This program must keep working unchanged.
using Ticketing;

using var brief = new CancellationTokenSource(TimeSpan.FromMilliseconds(200));
try
{
    var options = new ClientOptions { ConnectFor = TimeSpan.FromMinutes(1) };
    await TicketingClient.ConnectAsync("ticketing+unix:///nonexistent/62287ab7", options, brief.Token);
    throw new Exception("failed: connected to a missing socket");
}
catch (OperationCanceledException)
{
}

using var client = await TicketingClient.ConnectAsync();
using var held = await client.AcquireAsync("62287ab7/job");
