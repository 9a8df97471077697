// This program uses what commit 31feb5d3 added to the API. It must keep working unchanged.
using Ticketing;
using Ticketing.Testing;

var minute = TimeSpan.FromMinutes(1);
string[] keys = ["a", "b"];
ITicketingClient[] clients = [new TicketingClient(null, new() { KeyPrefix = "31feb5d3/" }), new FakeServer().Client];
foreach (var client in clients)
{
    Func<Task<Ticket?>>[] calls =
    [
        async () => await client.AcquireSetAsync(keys, new() { Lease = minute }),
        async () => await client.AcquireSetAsync(keys, options: new() { Lease = minute }),
        async () => await client.AcquireSetAsync(keys, new Brief()),
        () => client.TryAcquireSetAsync(keys, new() { Lease = minute }),
    ];
    foreach (var call in calls)
    {
        using var ticket = await call();
        if (ticket?.Key != "a" || ticket.Lease != minute)
            throw new Exception("failed: the options of a set");
    }
    client.Dispose();
}

// AcquireOptions can be a base class.
sealed class Brief : AcquireOptions
{
    public Brief() => Lease = TimeSpan.FromMinutes(1);
}
