// Commit e37a5199 added no names, but changed how a client closes.
// This program must keep working unchanged.
using Ticketing;

var url = Environment.GetEnvironmentVariable("TICKETING_URL");
using var holder = new TicketingClient(url);
using var next = new TicketingClient(url);
var held = await holder.AcquireAsync("e37a5199/job");
holder.Dispose();
using var ticket = await next.TryAcquireAsync("e37a5199/job");
if (ticket == null || ticket.Token <= held.Token)
    throw new Exception("failed: closing releases the key");
