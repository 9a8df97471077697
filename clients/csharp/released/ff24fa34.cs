// Asks whether a server ended a wait, and serialises a ticket, which commit ff24fa34 added.
// This program must keep working unchanged.
using System.Text.Json;
using Ticketing;

const string Key = "ff24fa34/job";
await using var holder = await TicketingClient.ConnectAsync();
await using var other = await TicketingClient.ConnectAsync();
await using var cutOff = new TicketingClient("ticketing+unix:///nonexistent/ff24fa34");
await using var held = await holder.AcquireAsync(Key);
if (!await IsEndedByServerAsync(other) || await IsEndedByServerAsync(cutOff))
{
    throw new Exception("failed: confused a held key and an outage");
}
if (!JsonSerializer.Serialize(held).Contains($"\"{Key}\""))
{
    throw new Exception("failed: a ticket's JSON lacks its key");
}

static async Task<bool> IsEndedByServerAsync(ITicketingClient client)
{
    try
    {
        await client.AcquireAsync(Key, new AcquireOptions { WaitTimeout = TimeSpan.FromSeconds(2) });
        throw new Exception("failed: acquired a held key");
    }
    catch (TicketingException e) when (e.Kind == ErrorKind.Timeout)
    {
        return e.EndedByServer;
    }
}
