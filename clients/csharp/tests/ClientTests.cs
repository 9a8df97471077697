using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.Linq;
using System.Net.Sockets;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>End-to-end tests of the client against a real server.</summary>
    public class ClientTests
    {
        private static readonly AcquireOptions Minute = new AcquireOptions { Lease = TimeSpan.FromMinutes(1) };

        [Fact]
        public async Task ATicketIsHeldUntilTheEndOfItsBlock()
        {
            await using var client = await TestServer.Shared.ConnectAsync();
            await using (var ticket = await client.AcquireAsync("orders/42"))
            {
                Assert.Equal("orders/42", ticket.Key.ToString());
                Assert.Null(await client.TryAcquireAsync("orders/42"));
                Assert.InRange(ticket.Remaining, TimeSpan.FromSeconds(1), ticket.Lease);
                Assert.InRange(ticket.ExpiresAt, DateTimeOffset.UtcNow, DateTimeOffset.UtcNow + ticket.Lease);
                var held = await Assert.ThrowsAsync<TicketingException>(() =>
                    client.AcquireAsync("orders/42", new AcquireOptions { WaitTimeout = TimeSpan.Zero }));
                Assert.Equal(ErrorKind.Held, held.Kind);
                Assert.True(held.IsTimeout);
            }
            await using (var set = await client.AcquireSetAsync(new[] { "b", "a", "b" }))
                Assert.Equal(new LockKey[] { "a", "b" }, set.Keys);
            await TestServer.Shared.ExpectEmptyAsync();
        }

        // REQ-SCOPE-CANCELBODY REQ-SCOPE-REPORT REQ-LOST-ONCE: if the ticket is lost, WithTicketAsync cancels
        // its callback and fails with ErrorKind.Lost. Listeners are notified exactly once.
        [Fact]
        public async Task ALossCancelsTheBody()
        {
            var server = new FakeServer();
            await using var client = server.Client;
            var losses = 0;
            var lost = await Assert.ThrowsAsync<TicketingException>(() => client.WithTicketAsync("lost", async (ticket, token) =>
            {
                ticket.Lost.Register(() => losses++);
                server.Lose(ticket);
                await Task.Delay(TestServer.Patience, token);
            }));
            Assert.Equal(ErrorKind.Lost, lost.Kind);
            Assert.True(lost.InnerException is OperationCanceledException);
            await TestServer.EventuallyAsync("the loss is reported", () => losses == 1);
        }

        // REQ-SCOPE-NOMASK: if the callback throws or is cancelled, WithTicketAsync releases the ticket and
        // propagates the original exception.
        [Fact]
        public async Task ABodysExceptionPropagatesAndItsTicketIsReleased()
        {
            await using var client = await TestServer.Shared.ConnectAsync();
            await Assert.ThrowsAsync<KeyNotFoundException>(() =>
                client.WithTicketAsync("fails", (ticket, token) => throw new KeyNotFoundException()));
            using var source = new CancellationTokenSource();
            await Assert.ThrowsAnyAsync<OperationCanceledException>(() => client.WithTicketAsync("fails", (ticket, token) =>
            {
                source.Cancel();
                return Task.Delay(TestServer.Patience, token);
            }, null, source.Token));
            await TestServer.Shared.ExpectEmptyAsync();
        }

        [Fact]
        public async Task ATicketIsHandedOver()
        {
            await using var one = await TestServer.Shared.ConnectAsync();
            await using var other = await TestServer.Shared.ConnectAsync();
            var ticket = await one.AcquireAsync("hand/über", Minute);
            var reference = ticket.HandOver();
            Assert.Equal($"{ticket.Token}:hand%2F%C3%BCber", reference);
            Assert.Equal(ErrorKind.NotHeld, Assert.Throws<TicketingException>(() => ticket.HandOver()).Kind);
            await using (var adopted = await other.AdoptAsync(reference))
                Assert.Equal(ticket.Token, adopted.Token);
            var over = await Assert.ThrowsAsync<TicketingException>(() => other.AdoptAsync(reference));
            Assert.Equal(ErrorKind.NotHeld, over.Kind);
        }

        // REQ-CONNECT-NEVER REQ-ERROR-CAUSE REQ-SHUT-AFTER: if no server can be reached, the error lists each
        // endpoint and why it failed. Calls on a closed client fail with ErrorKind.Closed.
        [Fact]
        public async Task ErrorsSayWhatIsWrong()
        {
            var refused = await Assert.ThrowsAsync<TicketingException>(() =>
                TicketingClient.ConnectAsync("ticketing://127.0.0.1:1,localhost:1"));
            Assert.Equal(ErrorKind.Connection, refused.Kind);
            Assert.Matches(@"127\.0\.0\.1:1: connection refused.*localhost:1: connection refused", refused.Message);
            var causes = Assert.IsType<AggregateException>(refused.InnerException).InnerExceptions;
            Assert.True(causes.Count == 2 && causes.All(cause => cause is SocketException));
            var client = await TestServer.Shared.ConnectAsync();
            await client.DisposeAsync();
            await client.DisposeAsync();
            var closed = await Assert.ThrowsAsync<TicketingException>(() => client.PingAsync());
            Assert.Equal(ErrorKind.Closed, closed.Kind);
        }

        // REQ-EVENT-HOOK REQ-EVENT-APART: an event hook that blocks or throws does not delay the client's
        // calls. Events still arrive in order, and the hook's exceptions are logged.
        [Fact]
        public async Task ASlowAndFailingHookDelaysNothing()
        {
            var seen = new List<EventKind>();
            var lines = new ConcurrentQueue<string>();
            using var goOn = new ManualResetEventSlim();
            await using var client = await TestServer.Shared.ConnectAsync(new ClientOptions
            {
                OnEvent = what =>
                {
                    goOn.Wait();
                    lock (seen)
                        seen.Add(what.Kind);
                    throw new InvalidOperationException("the hook fails");
                },
                Log = (level, text) => lines.Enqueue($"{level} {text}"),
            });
            await (await client.AcquireAsync("hook")).ReleaseAsync();
            Assert.Empty(seen); // The hook is still handling the first event.
            goOn.Set();
            await TestServer.EventuallyAsync("all events came", () => seen.Count == 3);
            Assert.Equal(new[] { EventKind.Connected, EventKind.Granted, EventKind.Released }, seen);
            await TestServer.EventuallyAsync("it is logged", () => string.Concat(lines).Contains("Error OnEvent failed"));
        }

        [Fact]
        public async Task TheEnvironmentCompletesTheOptions()
        {
            Environment.SetEnvironmentVariable("TICKETING_URL", TestServer.Shared.Url);
            Environment.SetEnvironmentVariable("TICKETING_NAME", "web 1");
            try
            {
                var options = new ClientOptions { ConnectFor = TestServer.Patience };
                await using var client = await TicketingClient.ConnectAsync(null, options);
                var version = typeof(TicketingClient).Assembly.GetName().Version!.ToString(3);
                Assert.Equal($"web 1;csharp/{version}", System.Text.Encoding.UTF8.GetString(client.Driver.Settings.Label));
                Environment.SetEnvironmentVariable("TICKETING_SECRET", "wrong");
                var refused = await Assert.ThrowsAsync<TicketingException>(() => TicketingClient.ConnectAsync());
                Assert.Equal(ErrorKind.Auth, refused.Kind);
                Assert.DoesNotContain("wrong;", refused.ToString());
            }
            finally
            {
                TestServer.ClearVariables();
            }
        }

        /// <summary>Tests that blocking on a call does not deadlock in a single-threaded synchronisation
        /// context.</summary>
        [Fact]
        public void BlockingUnderASingleThreadedContextIsNoDeadlock()
        {
            var context = new BlockedContext();
            Exception? problem = null;
            var thread = new Thread(() =>
            {
                SynchronizationContext.SetSynchronizationContext(context);
                try
                {
                    UseBlocking(TestServer.Shared);
                }
                catch (Exception caught)
                {
                    problem = caught;
                }
            })
            { IsBackground = true };
            thread.Start();
            Assert.True(thread.Join(TestServer.Patience), "it is a deadlock");
            Assert.Null(problem);
            Assert.Equal(0, context.Posts);
        }

        private static void UseBlocking(TestServer server)
        {
            var client = server.ConnectAsync().Result;
            var ticket = client.AcquireAsync("blocking").Result;
            Assert.Null(client.TryAcquireAsync("blocking").Result);
            ticket.ExtendAsync(TimeSpan.FromMinutes(1)).Wait();
            var waiting = client.AcquireAsync("blocking", Minute);
            ticket.DisposeAsync().AsTask().Wait();
            var adopted = client.AdoptAsync(waiting.Result.HandOver()).Result;
            adopted.ReleaseAsync().Wait();
            client.WithTicketAsync("blocking", (held, token) => Task.CompletedTask).Wait();
            client.PingAsync().Wait();
            client.DisposeAsync().AsTask().Wait();
        }

        /// <summary>Simulates a blocked thread's synchronisation context: posted callbacks never
        /// run.</summary>
        private sealed class BlockedContext : SynchronizationContext
        {
            internal int Posts;

            public override void Post(SendOrPostCallback callback, object? state) => Interlocked.Increment(ref Posts);
        }
    }
}
