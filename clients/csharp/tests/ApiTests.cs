using System;
using System.Collections.Generic;
using System.Net;
using System.Net.Sockets;
using System.Reflection;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;
using static Ticketing.Tests.TestServer;

namespace Ticketing.Tests
{
    /// <summary>Tests the overloads and the life of a client. Each theory runs against both the fake server
    /// and a real one.</summary>
    public class ApiTests
    {
        private static ITicketingClient Client(bool isFake) =>
            isFake ? new FakeServer().Client
                   : new TicketingClient(Shared.Url, new ClientOptions { ReplyTimeout = Patience, ReleaseOnClose = true });

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ATimedTryReturnsNullOrTheTicket(bool isFake)
        {
            using var client = Client(isFake);
            Task<Ticket?> waiting;
            using (await client.AcquireAsync("timed", CancellationToken.None))
            {
                Assert.Null(await client.TryAcquireAsync("timed", TimeSpan.FromMilliseconds(20)));
                Assert.Null(await client.TryAcquireSetAsync(new[] { "timed", "b" }, TimeSpan.Zero));
                await Assert.ThrowsAnyAsync<OperationCanceledException>(() =>
                    client.AcquireAsync("timed", new CancellationToken(true)));
                waiting = client.TryAcquireAsync("timed", Patience, new AcquireOptions { Lease = TimeSpan.FromHours(1) });
            }
            Assert.Equal(TimeSpan.FromHours(1), (await waiting)!.Lease);
            client.Dispose();
            Assert.Equal(LostReason.Closed, (await waiting)!.LostReason);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task ATimedTryFailsInAnOutage(bool isWrapped)
        {
            var options = new ClientOptions { Log = (level, text) => { } };
            await using var own = new TicketingClient($"ticketing+unix:///tmp/{Guid.NewGuid():N}", options);
            var client = isWrapped ? Wrapper.Around(own) : own;
            var calls = new Func<Task>[]
            {
                () => client.TryAcquireAsync("k", Unit),
                () => client.TryAcquireSetAsync(new[] { "a", "b" }, Unit),
            };
            foreach (var call in calls)
            {
                var outage = await Assert.ThrowsAsync<TicketingException>(call);
                Assert.Equal((ErrorKind.Timeout, false), (outage.Kind, outage.EndedByServer));
            }
        }

        [Fact]
        public async Task AWrappedClientGetsTheCallsForOneKey()
        {
            await using var own = new FakeServer().Client;
            var client = Wrapper.Around(own);
            await client.WithTicketAsync("k", async (ticket, token) => Assert.Null(await client.TryAcquireAsync("k", Unit)));
            Assert.Equal("AcquireAsync AcquireAsync", string.Join(" ", ((Wrapper)client).Calls));
        }

        /// <summary>Without <see cref="InferredAcquireOptions"/>, <c>new()</c> could also mean a cancellation
        /// token, and these calls would not compile.</summary>
        [Fact]
        public async Task TheOptionsOfASetOfStringsNeedNoTypeName()
        {
            await using ITicketingClient client = new FakeServer().Client;
            var keys = new[] { "a", "b" };
            var lease = TimeSpan.FromMinutes(1);
            var calls = new Func<Task<Ticket?>>[]
            {
                async () => await client.AcquireSetAsync(keys, new() { Lease = lease }),
                async () => await client.AcquireSetAsync(keys, options: new() { Lease = lease }),
                () => client.TryAcquireSetAsync(keys, new() { Lease = lease }),
            };
            foreach (var call in calls)
            {
                await using var ticket = await call();
                Assert.Equal((2, lease), (ticket!.Keys.Count, ticket.Lease));
            }
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public async Task EveryWayOutOfABlockReleases(bool isFake)
        {
            await using var client = Client(isFake);
            using var source = new CancellationTokenSource();
            var bodies = new Func<Ticket, CancellationToken, Task>[]
            {
                (ticket, token) => Task.CompletedTask,
                (ticket, token) => throw new KeyNotFoundException(),
                (ticket, token) => ticket.ReleaseAsync(),
                (ticket, token) =>
                {
                    source.Cancel();
                    return Task.Delay(Patience, token);
                },
            };
            var ends = new List<TaskStatus>();
            foreach (var body in bodies)
            {
                ends.Add((await Task.WhenAny(client.WithTicketAsync("ways", body, null, source.Token))).Status);
                await using var next = await client.TryAcquireAsync("ways");
                Assert.NotNull(next);
            }
            Assert.Equal("RanToCompletion Faulted RanToCompletion Canceled", string.Join(" ", ends));
        }

        // REQ-CONNECT-LAZY REQ-CONNECT-ADDRESSES: the name resolves only after the first call has started, and
        // its first address accepts connections but never greets.
        [Fact]
        public async Task ANewClientConnectsOnFirstUse()
        {
            Assert.Throws<TicketingException>(() => new TicketingClient("nonsense"));
            var server = IPEndPoint.Parse(Shared.Address);
            var frozen = new TcpListener(IPAddress.Parse("127.0.0.2"), server.Port);
            try
            {
                frozen.Start();
            }
            catch (SocketException problem) when (problem.SocketErrorCode == SocketError.AddressNotAvailable)
            {
                throw new SkipException("this system has only one loopback address");
            }
            var lookups = 0;
            var options = new ClientOptions { Log = (level, text) => { } };
            await using var client = new TicketingClient($"ticketing://locks:{server.Port}", options);
            client.Driver.Transport.Lookup = host => ++lookups == 1 ? throw new SocketException((int)SocketError.HostNotFound)
                                                                    : new[] { IPAddress.Parse("127.0.0.2"), server.Address };
            Assert.Equal(0, lookups);
            await (await client.AcquireAsync("lazy", new AcquireOptions { WaitTimeout = Patience })).ReleaseAsync();
            Assert.True(frozen.Pending());
            frozen.Stop();
        }

        // REQ-HOST-DEATH REQ-ERROR-CAUSE
        [Theory]
        [InlineData("Ticketing timer")]
        [InlineData("Ticketing read")]
        public async Task TheDeathOfAThreadFailsEveryCallAndLosesEveryTicket(string thread)
        {
            using var server = new TestServer(); // A dead client leaves its waiter behind.
            await using var client = await server.ConnectAsync();
            var ticket = await client.AcquireAsync("death");
            var (token, waiting) = (ticket.Lost, client.AcquireAsync("death"));
            client.Driver.FakeServer = (core, nowNs) =>
            {
                if (Thread.CurrentThread.Name == thread)
                    throw new InvalidOperationException();
            };
            _ = client.PingAsync();
            Assert.Equal(ErrorKind.Closed, (await Assert.ThrowsAsync<TicketingException>(() => waiting)).Kind);
            var later = await Assert.ThrowsAsync<TicketingException>(() => client.PingAsync());
            Assert.IsType<InvalidOperationException>(later.InnerException);
            await EventuallyAsync("the loss is reported", () => token.IsCancellationRequested);
        }

        /// <summary>Another implementation of the interface, like a program's mock or decorator.</summary>
        public class Wrapper : DispatchProxy
        {
            private ITicketingClient? inner;

            internal List<string> Calls { get; } = new List<string>();

            internal static ITicketingClient Around(ITicketingClient client)
            {
                var wrapper = Create<ITicketingClient, Wrapper>();
                ((Wrapper)wrapper).inner = client;
                return wrapper;
            }

            protected override object? Invoke(MethodInfo? method, object?[]? arguments)
            {
                Calls.Add(method!.Name);
                return method.Invoke(inner, arguments);
            }
        }
    }
}
