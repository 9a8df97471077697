// Commit 40144d1b added no names, but changed how a wait times out.
// This program must keep working unchanged.
using Ticketing;

using var client = new TicketingClient(Environment.GetEnvironmentVariable("TICKETING_URL"));
using var held = await client.AcquireAsync("40144d1b/job");
try
{
    await client.AcquireAsync("40144d1b/job", new() { WaitTimeout = TimeSpan.FromMilliseconds(50) });
    throw new Exception("failed: a held key was granted");
}
catch (TicketingException error) when (error.Kind == ErrorKind.Timeout)
{
}
