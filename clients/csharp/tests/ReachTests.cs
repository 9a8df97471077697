using System;
using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Threading;
using System.Threading.Tasks;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>REQ-TICKET-REACH: the client keeps renewing a ticket as long as the program holds a reference
    /// to the ticket or to its <c>Lost</c> cancellation token.</summary>
    public class ReachTests
    {
        private static readonly AcquireOptions Short = new AcquireOptions { Lease = 50 * TestServer.Unit };

        [Fact]
        public async Task AGarbageCollectedTicketExpiresWithItsLease()
        {
            var lines = new ConcurrentQueue<string>();
            var options = new ClientOptions { Log = (level, text) => lines.Enqueue(text) };
            await using var client = await TestServer.Shared.ConnectAsync(options);
            await ForgetAsync(client);
            await TestServer.EventuallyAsync("the key is free", async () =>
            {
                Collect();
                var ticket = await client.TryAcquireAsync("forgotten");
                await (ticket?.ReleaseAsync() ?? Task.CompletedTask);
                return ticket != null;
            });
            await TestServer.EventuallyAsync("it is logged", () => string.Concat(lines).Contains("dropped without a release"));
        }

        [Fact]
        public async Task AGarbageCollectionTakesNoLock()
        {
            await using var client = await TestServer.Shared.ConnectAsync();
            var kept = await client.AcquireAsync("kept", Short);
            var lost = await TakeTokenAsync(client);
            for (var round = 0; round < 11; round++) // Longer than the leases.
            {
                Collect();
                await Task.Delay(kept.Lease / 10);
            }
            Assert.Null(await client.TryAcquireAsync("kept"));
            Assert.Null(await client.TryAcquireAsync("token"));
            Assert.False(lost.IsCancellationRequested);
            await kept.ReleaseAsync();
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static async Task ForgetAsync(TicketingClient client) => await client.AcquireAsync("forgotten", Short);

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static async Task<CancellationToken> TakeTokenAsync(TicketingClient client) =>
            (await client.AcquireAsync("token", Short)).Lost;

        private static void Collect()
        {
            GC.Collect();
            GC.WaitForPendingFinalizers();
        }
    }
}
