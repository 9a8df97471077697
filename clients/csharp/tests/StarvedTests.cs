using System;
using System.Collections.Concurrent;
using System.IO;
using System.Linq;
using System.Reflection;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;
using Ticketing.Driver;
using Xunit;
using static Ticketing.Tests.TestServer;

namespace Ticketing.Tests
{
    /// <summary>Tests the client inside programs that run out of pool threads, memory or time.</summary>
    public class StarvedTests
    {
        private static readonly AcquireOptions Hour = new AcquireOptions { Lease = TimeSpan.FromHours(1) };

        private static T Result<T>(Task<T> task)
        {
            Finish(task);
            return task.Result;
        }

        private static void Finish(Task task) => Assert.True(Task.WaitAny(new[] { task }, Patience) == 0, "the call hangs");

        private static void WithPoolOf(int threads, Action run)
        {
            ThreadPool.GetMaxThreads(out var workers, out var ports);
            Assert.True(ThreadPool.SetMaxThreads(Math.Max(threads, Environment.ProcessorCount), ports));
            try
            {
                run();
            }
            finally
            {
                ThreadPool.SetMaxThreads(workers, ports);
            }
        }

        // REQ-RESEND-RELEASED: a release that counted as sent on the old connection would hide the loss.
        [Fact(IsSlow = true)]
        public void AReleaseAfterAStallReportsThatTheServerRestarted()
        {
            using var server = new TestServer();
            using var client = Result(server.ConnectAsync(new ClientOptions { ReplyTimeout = Patience }));
            var (driver, ticket) = (client.Driver, Result(client.AcquireAsync("restarted", Hour)));
            var connection = typeof(ClientDriver).GetField("connection", BindingFlags.Instance | BindingFlags.NonPublic)!;
            var release = driver.Read(_ => // The lock stops all of the client's threads.
            {
                server.Kill();
                server.Restart();
                Thread.Sleep(Unit);
                var started = ticket.ReleaseAsync();
                driver.TakeOutput((Connection)connection.GetValue(driver)!, Stream.Null); // The writer runs before the reader.
                return started;
            });
            Finish(release);
            Assert.Equal(ErrorKind.Lost, (release.Exception?.InnerException as TicketingException)?.Kind);
        }

        // REQ-HOST-APART
        [Fact(IsSlow = true)]
        public void MoreBlockingCallersThanPoolThreadsAllGetTheKey()
        {
            using var client = Shared.ConnectAsync().Result;
            void Work() => client.AcquireAsync("blocking").Result.Dispose();
            WithPoolOf(10, () => Assert.True(
                Task.WaitAll(Enumerable.Range(0, 100).Select(_ => Task.Run(Work)).ToArray(), Patience), "the callers hang"));
        }

        // REQ-HOST-APART
        [Fact]
        public void NoCallNeedsAPoolThreadToEnd()
        {
            var (server, gate) = (Shared, new ManualResetEventSlim());
            WithPoolOf(1, () =>
            {
                try
                {
                    for (var item = 0; item < 400; item++)
                        ThreadPool.QueueUserWorkItem(_ => gate.Wait());
                    using var client = Result(server.ConnectAsync());
                    var ticket = Result(client.AcquireAsync("starved", Hour));
                    Assert.Null(Result(client.TryAcquireAsync("starved")));
                    Assert.Null(Result(client.TryAcquireSetAsync(new[] { "starved" }, TimeSpan.FromMilliseconds(1))));
                    Assert.Null(Result(client.TryAcquireAsync("starved", TimeSpan.FromMilliseconds(1))));
                    Assert.Equal(1, Result(client.InspectAsync("starved")).HolderCount);
                    using var source = new CancellationTokenSource();
                    var cancelled = client.AcquireSetAsync(new[] { "starved" }, source.Token);
                    source.Cancel();
                    Assert.True(cancelled.IsCanceled);
                    ticket = Result(client.AdoptAsync(ticket.HandOver()));
                    foreach (var call in new[] { client.PingAsync(), ticket.ExtendAsync(Unit), ticket.ReleaseAsync() })
                    {
                        Finish(call);
                        Assert.True(call.IsCompletedSuccessfully);
                    }
                }
                finally
                {
                    gate.Set();
                }
            });
        }

        // REQ-HOST-APART: a context that runs what is posted to it at once must not get a thread of the client.
        [Fact]
        public async Task ClientThreadsNeverCallTheSynchronizationContext()
        {
            await using var client = await Shared.ConnectAsync();
            var first = await client.AcquireAsync("context");
            var context = new InlineContext();
            async Task TakeAsync() => await (await client.AcquireAsync("context")).ReleaseAsync();
            SynchronizationContext.SetSynchronizationContext(context);
            var second = TakeAsync();
            SynchronizationContext.SetSynchronizationContext(null);
            await first.ReleaseAsync();
            await second.WaitAsync(Patience);
            Assert.Equal(new[] { true }, context.WasPool.Distinct());
        }

        // REQ-HOST-DEATH
        [Theory]
        [InlineData("Ticketing timer")]
        [InlineData("Ticketing read")]
        public async Task TheClientServesNewCallsAfterRunningOutOfMemory(string thread)
        {
            var key = $"shortage/{thread}";
            await using var client = await Shared.ConnectAsync();
            var ticket = await client.AcquireAsync(key, Hour);
            var (token, waiting) = (ticket.Lost, client.AcquireAsync(key, Hour));
            await client.PingAsync();
            client.Driver.FakeServer = (core, nowNs) =>
            {
                if (Thread.CurrentThread.Name != thread)
                    return;
                client.Driver.FakeServer = null;
                throw new OutOfMemoryException();
            };
            _ = client.PingAsync();
            var failure = await Assert.ThrowsAsync<TicketingException>(() => waiting.WaitAsync(Patience));
            Assert.IsType<OutOfMemoryException>(failure.InnerException);
            await EventuallyAsync("the loss is reported", () => token.IsCancellationRequested);
            var found = await client.InspectAsync(key);
            Assert.Equal(ErrorKind.Connection, failure.Kind);
            Assert.Equal((1, 0), (found.HolderCount, found.WaiterCount)); // The holder may still be working.
            await Assert.ThrowsAsync<TicketingException>(() => ticket.ReleaseAsync());
            await (await client.TryAcquireAsync(key))!.ReleaseAsync();
        }

        // REQ-HOST-STALL: nothing of the client runs while its lock is held, as in a long pause.
        [Fact(IsSlow = true)]
        public async Task AStallIsNotBlamedOnTheServer()
        {
            await using var client = await Shared.ConnectAsync(new ClientOptions { ReplyTimeout = 20 * Unit });
            var call = new Call();
            client.Driver.Do((core, nowNs) =>
            {
                core.Ping(call, nowNs);
                Thread.Sleep(40 * Unit);
            });
            await call.Task;
        }

        private sealed class InlineContext : SynchronizationContext
        {
            internal ConcurrentQueue<bool> WasPool { get; } = new ConcurrentQueue<bool>();

            public override void Post(SendOrPostCallback callback, object? state)
            {
                WasPool.Enqueue(Thread.CurrentThread.IsThreadPoolThread);
                callback(state);
            }
        }
    }
}
