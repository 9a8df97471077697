using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;
using static Ticketing.Tests.TestServer;

namespace Ticketing.Tests
{
    /// <summary>Tests what closing a client does by default (REQ-SHUT-OPTION REQ-SHUT-LEFT).</summary>
    public class ClosingTests
    {
        private readonly string prefix = $"{Guid.NewGuid():N}/";
        private readonly ConcurrentQueue<string> lines = new ConcurrentQueue<string>();

        private IEnumerable<string> Warnings => lines.Where(line => line.Contains("unreleased"));

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task RunningWorkKeepsItsKeysAndOneWarningNamesThem(bool isBlocking)
        {
            await using var other = Client();
            var client = Client();
            var tickets = new List<Ticket>();
            foreach (var key in new[] { "e", "d", "c", "b", "a" })
                tickets.Add(await client.AcquireAsync(key));
            if (isBlocking)
                client.Dispose();
            else
                await client.DisposeAsync();
            var warnings = Warnings.ToArray();
            foreach (var ticket in tickets)
            {
                var lost = await Assert.ThrowsAsync<TicketingException>(() => ticket.ReleaseAsync());
                Assert.Equal(LostReason.Closed, lost.LostReason);
                Assert.Equal(1, (await other.InspectAsync(ticket.Key)).HolderCount);
            }
            Assert.Contains("5 unreleased tickets (\"e\", \"d\", \"c\" and 2 more)", warnings.Single());
        }

        [Fact]
        public async Task AWaiterLeavesTheQueueAndACancelledBlockFreesItsKey()
        {
            await using var other = Client();
            await using var taken = await other.AcquireAsync("taken");
            var client = Client();
            var block = client.WithTicketAsync("held", (ticket, token) => Task.Delay(Timeout.Infinite, token));
            var waiting = client.AcquireAsync("taken");
            await client.PingAsync();
            await client.DisposeAsync();
            Assert.Equal(ErrorKind.Lost, (await Assert.ThrowsAsync<TicketingException>(() => block)).Kind);
            Assert.Equal(ErrorKind.Closed, (await Assert.ThrowsAsync<TicketingException>(() => waiting)).Kind);
            await EventuallyAsync("the key is free", async () => (await other.InspectAsync("held")).HolderCount == 0);
            Assert.Equal(0, (await other.InspectAsync("taken")).WaiterCount);
            Assert.Empty(Warnings);
        }

        [Fact]
        public async Task TheFakeWaitsForItsHoldersToo()
        {
            var client = new FakeServer().Client;
            var ticket = await client.AcquireAsync("k");
            var closed = client.Driver.CloseAsync();
            Assert.False(closed.IsCompleted);
            ticket.Dispose();
            Assert.True(closed.IsCompleted);
        }

        private TicketingClient Client() => new TicketingClient(Shared.Url, new ClientOptions
        {
            KeyPrefix = prefix,
            ReplyTimeout = Patience,
            Log = (level, text) =>
            {
                if (text.Contains("unreleased"))
                    Thread.Sleep(200); // A logger is slow the first time that it writes.
                lines.Enqueue(text);
            },
        });
    }
}
