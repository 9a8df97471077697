using System;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Tests that the library's fake server behaves like a real server.</summary>
    public class FakeServerTests
    {
        [Fact]
        public async Task TheFakeGrantsExtendsReleasesAndLosesTickets()
        {
            var server = new FakeServer();
            await using ITicketingClient client = server.Client;
            await client.PingAsync();
            var first = await client.AcquireAsync("k");
            Assert.Null(await client.TryAcquireAsync("k"));
            var next = client.AcquireAsync("k");
            Assert.False(next.IsCompleted);
            await first.ExtendAsync(TimeSpan.FromMinutes(2));
            Assert.InRange(first.Remaining, TimeSpan.FromMinutes(1), TimeSpan.FromMinutes(2));
            await first.ReleaseAsync();
            var second = await next;
            Assert.True(second.Token > first.Token);

            server.Lose(second);
            Assert.Equal(LostReason.Operator, second.LostReason);
            Assert.Equal(ErrorKind.Lost, (await Assert.ThrowsAsync<TicketingException>(() => second.ReleaseAsync())).Kind);
            await TestServer.EventuallyAsync("the loss is reported", () => second.Lost.IsCancellationRequested);
            await using var adopted = await client.AdoptAsync((await client.AcquireAsync("k")).HandOver());
        }

        [Fact]
        public async Task TokensAreAsLargeAsRealOnesAndLeasesAreTheCalls()
        {
            await using var client = new FakeServer().Client;
            await using var first = await client.AcquireAsync("a");
            await using var second = await client.AcquireAsync("b", new AcquireOptions { Lease = TimeSpan.FromHours(1) });
            Assert.Equal((1_800_000_000_000_000_001UL, TimeSpan.FromSeconds(30)), (first.Token, first.Lease));
            Assert.Equal((1_800_000_000_000_000_002UL, TimeSpan.FromHours(1)), (second.Token, second.Lease));
        }

        [Fact]
        public async Task AStallDoesNotDisconnectTheFake()
        {
            await using var client = new FakeServer().Client;
            client.Driver.Do((core, nowNs) =>
            {
                core.Stalled(1_000_000_000, nowNs);
                core.OnTime(nowNs);
            });
            await client.PingAsync();
        }

        [Fact]
        public async Task AWaitForAHeldKeyTimesOut()
        {
            await using var client = new FakeServer().Client;
            await using var ticket = await client.AcquireSetAsync(new[] { "a", "b" });
            var late = await Assert.ThrowsAsync<TicketingException>(() =>
                client.AcquireAsync("b", new AcquireOptions { WaitTimeout = TimeSpan.FromMilliseconds(20) }));
            Assert.Equal((ErrorKind.Timeout, true), (late.Kind, late.EndedByServer));
        }

        [Fact]
        public async Task AWaiterGetsTheKeyWhenTheLeaseExpires()
        {
            try
            {
                await ExpectLeasesToEndAsync(3 * TestServer.Unit);
            }
            catch (TicketingException late) when (late.Kind == ErrorKind.Lost)
            {
                // On a busy machine, a brief lease can end before the hand-over.
                await ExpectLeasesToEndAsync(50 * TestServer.Unit);
            }
        }

        private static async Task ExpectLeasesToEndAsync(TimeSpan lease)
        {
            await using var client = new FakeServer().Client;
            var brief = new AcquireOptions { Lease = lease, AutoExtend = false, WaitTimeout = TestServer.Patience };
            var forgotten = await client.AcquireAsync("k", brief);
            var next = await client.AcquireAsync("k", brief);
            next.HandOver(); // Now the client has no deadline of its own for the ticket.
            await using var last = await client.AcquireAsync("k", brief);
            Assert.Equal(LostReason.Expired, forgotten.LostReason);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ClosingTheClientEndsTheBody(bool isPatient)
        {
            var client = new FakeServer().Client;
            var closed = await Assert.ThrowsAsync<TicketingException>(() => client.WithTicketAsync("k", async (ticket, token) =>
            {
                await client.DisposeAsync();
                if (isPatient)
                    await Task.Delay(TestServer.Patience, token);
            }));
            Assert.Equal(ErrorKind.Lost, closed.Kind);
            Assert.Equal(LostReason.Closed, closed.LostReason);
        }

        [Fact]
        public async Task ABodyHoldsASetAndReturnsAValue()
        {
            await using var client = new FakeServer().Client;
            var keys = await client.WithTicketSetAsync(new[] { "a", "b" }, (ticket, token) => Task.FromResult(ticket.Keys));
            Assert.Equal(new LockKey[] { "a", "b" }, keys);
            Assert.Equal("a", await client.WithTicketAsync("a", async (ticket, token) =>
            {
                await client.PingAsync(token);
                return ticket.Key.ToString();
            }));
            await client.WithTicketSetAsync(new[] { "a", "b" }, (ticket, token) => client.PingAsync(token));
        }
    }
}
