using System;
using System.Collections.Concurrent;
using System.Linq;
using System.Net;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;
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

        // REQ-URL-RESOLVE
        [Fact]
        public async Task ALookupFailsAfterAMinuteAndItsAnswerIsDropped()
        {
            await using var client = NewClient(_ => Found);
            var held = HoldLookups(client);
            var acquire = client.AcquireAsync("lookup/endless", Patient);
            await EventuallyAsync("a look-up starts", () => held.Count == 1);
            var first = client.Driver.Read(_ => client.Driver.Lookups.Single());
            client.Driver.Do((core, nowNs) =>
            {
                for (var second = 1; second <= 70; second++)
                    client.Driver.AgeLookups(nowNs + second * Time.NsPerS);
                core.Link.ReconnectNow(nowNs); // The back-off would end a minute from now.
            });
            Assert.Equal(60, first.AgeNs / Time.NsPerS);
            await EventuallyAsync("a second look-up starts", () => held.Count == 2);
            held.First()();
            var answers = -1;
            client.Driver.Do((core, _) => answers = core.Names.Answer("nodes.test").Count);
            Assert.Equal(0, answers);
            held.Last()();
            await (await acquire).ReleaseAsync();
        }

        // REQ-URL-RESOLVE
        [Fact]
        public async Task TheTimerAgesALookup()
        {
            await using var client = NewClient(_ => Found);
            var held = HoldLookups(client);
            var acquire = client.AcquireAsync("lookup/aged", Patient);
            await EventuallyAsync("a look-up starts", () => held.Count == 1);
            await EventuallyAsync("it ages", () => client.Driver.Read(_ => client.Driver.Lookups.Single().AgeNs) > 0);
            held.Single()();
            await (await acquire).ReleaseAsync();
        }

        // REQ-URL-RESOLVE REQ-HOST-STALL
        [Fact]
        public async Task AStallDoesNotFailALookup()
        {
            await using var client = NewClient(_ => Found);
            var held = HoldLookups(client);
            var acquire = client.AcquireAsync("lookup/stalled", Patient);
            await EventuallyAsync("a look-up starts", () => held.Count == 1);
            client.Driver.Do((_, nowNs) => client.Driver.AgeLookups(nowNs + 3600 * Time.NsPerS));
            Assert.Equal(1, client.Driver.Read(_ => client.Driver.Lookups.Count));
            held.Single()();
            await (await acquire).ReleaseAsync();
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
                await Task.WhenAll(client.Driver.ConnectionsEnded()).WaitAsync(Patience);
            }
            finally
            {
                answer.Set();
            }
        }

        /// <summary>Returns the client's look-ups, each of which ends only when the test runs it.</summary>
        private static ConcurrentQueue<Action> HoldLookups(TicketingClient client)
        {
            var (start, held) = (client.Driver.ThreadStarter, new ConcurrentQueue<Action>());
            client.Driver.ThreadStarter = (job, run) =>
            {
                if (job == "names")
                    held.Enqueue(run);
                else
                    start(job, run);
            };
            return held;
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
