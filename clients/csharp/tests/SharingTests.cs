using System;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Tests limits, readers and inspection, against both the fake server and a real one.</summary>
    public class SharingTests
    {
        private static readonly AcquireOptions Reader = new AcquireOptions { Shared = true };

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task EveryFormOfAcquireTakesALimit(bool isFake)
        {
            await using var client = await ClientAsync(isFake);
            await using var first = await client.AcquireAsync("k", Limit(5));
            await using var second = await client.TryAcquireAsync("k", Limit(4));
            await using var third = await client.TryAcquireAsync("k", TestServer.Patience, Limit(5));
            await client.WithTicketAsync("k", async (fourth, token) =>
            {
                Assert.Equal(new int?[] { 5, 4, 5, 9 }, (await client.InspectAsync("k")).Holders.Select(one => one.Limit));
                Assert.Null(await client.TryAcquireAsync("k", Reader)); // The smallest limit applies.
            }, Limit(9));
            Assert.Null(await client.TryAcquireAsync("k", Limit(3)));
            Assert.Null(await client.TryAcquireAsync("k", Limit(1)));
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ReadersDoNotOvertakeAWriter(bool isFake)
        {
            await using var client = await ClientAsync(isFake);
            var readers = await Task.WhenAll(Enumerable.Range(0, 17).Select(_ => client.AcquireAsync("k", Reader)));
            var writer = client.AcquireAsync("k");
            var late = new[] { client.AcquireAsync("k", Reader), client.AcquireAsync("k", Reader) };
            var found = await client.InspectAsync("k");
            Assert.Equal((17L, 3L, TimeSpan.Zero), (found.HolderCount, found.WaiterCount, found.PausedFor));
            Assert.Equal(readers.Take(16).Select(one => one.Token), found.Holders.Select(one => one.Token));
            Assert.True(found.Holders.All(one => one.Shared && one.Limit == null && one.Remaining > TimeSpan.Zero));
            Assert.Equal(isFake ? "fake" : "請求; 1", found.Holders[0].Name);

            await Task.WhenAll(readers.Select(one => one.ReleaseAsync()));
            Assert.Equal(1, (await client.InspectAsync("k")).Holders.Single().Limit);
            await (await writer).ReleaseAsync();
            await Task.WhenAll((await Task.WhenAll(late)).Select(one => one.ReleaseAsync()));
            Assert.Empty((await client.InspectAsync("k")).Holders);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ACancelledWriterLetsReadersIn(bool isFake)
        {
            await using var client = await ClientAsync(isFake);
            await using var first = await client.AcquireAsync("k", Reader);
            using var source = new CancellationTokenSource();
            var writer = client.AcquireAsync("k", source.Token);
            var second = client.AcquireAsync("k", Reader);
            source.Cancel();
            await Assert.ThrowsAnyAsync<OperationCanceledException>(() => writer);
            await (await second).ReleaseAsync();
        }

        [Fact]
        public async Task WrongLimitsAreRefused()
        {
            await using var client = new FakeServer().Client;
            async Task Expect(string text, Func<Task> call)
            {
                var wrong = await Assert.ThrowsAsync<TicketingException>(call);
                Assert.Equal(ErrorKind.InvalidArgument, wrong.Kind);
                Assert.Contains(text, wrong.Message);
            }
            foreach (var limit in new[] { 0, -1, 65_535, 65_538 })
                await Expect($"1 to 65534 (got {limit})", () => client.TryAcquireAsync("k", Limit(limit)));
            await Expect("not both", () => client.AcquireAsync("k", new AcquireOptions { Limit = 1, Shared = true }));
            foreach (var options in new[] { Limit(1), Reader })
            {
                var set = new[] { "k" };
                await Expect("a set can't", () => client.AcquireSetAsync(set, options));
                await Expect("a set can't", () => client.TryAcquireSetAsync(set, options));
                await Expect("a set can't", () => client.TryAcquireSetAsync(set, TestServer.Unit, options));
                await Expect("a set can't", () => client.WithTicketSetAsync(set, (ticket, token) => Task.CompletedTask, options));
                await Expect("AdoptAsync can't", () => client.AdoptAsync("1:k", options));
                await Expect("Defaults can't", () => TestServer.Shared.ConnectAsync(new ClientOptions { Defaults = options }));
            }
            await Expect("the key is empty", () => client.InspectAsync(""));
        }

        private static AcquireOptions Limit(int limit) => new AcquireOptions { Limit = limit };

        private static async Task<ITicketingClient> ClientAsync(bool isFake) => isFake
            ? new FakeServer().Client
            : await TestServer.Shared.ConnectAsync(new ClientOptions { Name = "請求; 1", KeyPrefix = $"{Guid.NewGuid()}/" });
    }
}
