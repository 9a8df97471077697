// Commit 967af443 added no names, but changed how a repeated release ends.
// This program must keep working unchanged.
using Ticketing;

const string Key = "967af443/job";
await using var first = await TicketingClient.ConnectAsync();
await using var next = await TicketingClient.ConnectAsync();
var released = await first.AcquireAsync(Key);
await released.ReleaseAsync();
await using var held = await next.AcquireAsync(Key);
await first.DisposeAsync();
await released.ReleaseAsync();
if (released.LostReason != null)
{
    throw new Exception("failed: a released ticket counts as lost");
}
if (await next.TryAcquireAsync(Key) != null)
{
    throw new Exception("failed: a repeated release freed the next holder's key");
}
