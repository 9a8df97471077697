using System;
using System.Net;
using System.Threading;
using System.Threading.Tasks;
using Xunit;
using static Ticketing.Tests.TestServer;

namespace Ticketing.Tests
{
    /// <summary>Tests how the driver runs look-ups, with a fake resolver.</summary>
    public class LookupTests
    {
        private static readonly IPAddress[] Found = { IPAddress.Loopback };
        private static readonly AcquireOptions Patient = new AcquireOptions { WaitTimeout = Patience };

        private int lookups;

        // REQ-URL-RESOLVE REQ-HOST-APART
        [Fact]
        public async Task ALookupOutlivesItsAttempt()
        {
            var answer = new ManualResetEventSlim();
            var isInPool = true;
            await using var client = NewClient(_ =>
            {
                isInPool = Thread.CurrentThread.IsThreadPoolThread;
                answer.Wait(Patience);
                return Found;
            });
            var acquire = client.AcquireAsync("lookup/outlives", Patient);
            client.Driver.Do((core, nowNs) =>
            {
                core.Link.OnDeadline(nowNs);
                core.Link.ReconnectNow(nowNs);
            });
            answer.Set();
            await (await acquire).ReleaseAsync();
            Assert.Equal(1, lookups);
            Assert.False(isInPool);
        }

        // REQ-URL-RESOLVE
        [Fact]
        public async Task ANameIsLookedUpAgainAfterAnExceptionOrAnEmptyAnswer()
        {
            await using var client = NewClient(count => count switch
            {
                1 => throw new InvalidOperationException(),
                2 => Array.Empty<IPAddress>(),
                _ => Found,
            });
            await (await client.AcquireAsync("lookup/again", Patient)).ReleaseAsync();
            Assert.Equal(3, lookups);
        }

        // REQ-URL-RESOLVE
        [Fact]
        public async Task ALookupThatGetsNoThreadFailsNoCall()
        {
            await using var client = NewClient(_ => Found);
            var (start, refusals) = (client.Driver.ThreadStarter, 0);
            client.Driver.ThreadStarter = (job, run) =>
            {
                if (job == "names" && refusals++ == 0)
                    throw new OutOfMemoryException();
                start(job, run);
            };
            await (await client.AcquireAsync("lookup/threadless", Patient)).ReleaseAsync();
            Assert.Equal(1, lookups);
        }

        // REQ-SHUT-ENDS
        [Fact]
        public async Task ClosingDoesNotWaitForALookup()
        {
            var answer = new ManualResetEventSlim();
            var client = NewClient(_ =>
            {
                answer.Wait(2 * Patience);
                return Found;
            });
            try
            {
                var acquire = client.AcquireAsync("lookup/closed", Patient);
                await client.DisposeAsync().AsTask().WaitAsync(Patience);
                Assert.Equal(ErrorKind.Closed, (await Assert.ThrowsAsync<TicketingException>(() => acquire)).Kind);
                await Task.WhenAll(client.Driver.ShutdownTasks()).WaitAsync(Patience);
            }
            finally
            {
                answer.Set();
            }
        }

        /// <summary>Creates a client whose resolver gets the number of each look-up, counting from 1.</summary>
        private TicketingClient NewClient(Func<int, IPAddress[]> resolve)
        {
            var url = $"ticketing://nodes.test:{IPEndPoint.Parse(Shared.Address).Port}";
            var client = new TicketingClient(url, new ClientOptions { Log = (level, text) => { } });
            client.Driver.Transport.Lookup = host => resolve(Interlocked.Increment(ref lookups));
            return client;
        }
    }
}
