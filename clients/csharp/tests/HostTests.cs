using System;
using System.Collections.Concurrent;
using System.Diagnostics;
using System.Linq;
using System.Net;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Testing;
using Xunit;
using static Ticketing.Tests.TestServer;

namespace Ticketing.Tests
{
    /// <summary>Tests the client inside programs that block, stop or exit.</summary>
    public class HostTests
    {
        private static readonly AcquireOptions Renewed = new AcquireOptions { Lease = 50 * Unit };
        private static readonly AcquireOptions Brief = new AcquireOptions { Lease = 30 * Unit, AutoExtend = false };
        private static readonly AcquireOptions Hour = new AcquireOptions { Lease = TimeSpan.FromHours(1) };

        /// <summary>Waits for the ticket's next renewal, without using the thread pool.</summary>
        private static void ExpectRenewal(Ticket ticket)
        {
            var later = ticket.ExpiresAt + ticket.Lease / 6;
            Assert.True(SpinWait.SpinUntil(() => ticket.ExpiresAt > later || ticket.LostReason != null, Patience));
            Assert.Null(ticket.LostReason);
        }

        // REQ-HOST-APART: with no thread left in the pool, one ticket is renewed and the other is reported lost.
        [Fact]
        public void AFullThreadPoolDelaysNeitherRenewalNorLoss()
        {
            var client = Shared.ConnectAsync().Result;
            var kept = client.AcquireAsync("pool/kept", Renewed).Result;
            var token = client.AcquireAsync("pool/lost", Brief).Result.Lost;
            var gate = new ManualResetEventSlim();
            ThreadPool.GetMaxThreads(out var workers, out var ports);
            Assert.True(ThreadPool.SetMaxThreads(Environment.ProcessorCount, ports));
            try
            {
                for (var item = 0; item < 400; item++)
                    ThreadPool.QueueUserWorkItem(_ => gate.Wait());
                Assert.True(token.WaitHandle.WaitOne(Patience), "the loss was not reported");
                ExpectRenewal(kept);
            }
            finally
            {
                gate.Set();
                ThreadPool.SetMaxThreads(workers, ports);
                client.DisposeAsync().AsTask().Wait();
            }
        }

        // REQ-HOST-APART: the logger and a callback block on the loss of one ticket.
        [Fact]
        public async Task ABlockedLoggerOrCallbackDelaysNoOtherTicket()
        {
            var gate = new ManualResetEventSlim();
            void Log(TraceLevel level, string text) => gate.Wait(level == TraceLevel.Warning ? Patience : TimeSpan.Zero);
            await using var client = await Shared.ConnectAsync(new ClientOptions { Log = Log });
            try
            {
                var kept = await client.AcquireAsync("logger/kept", Renewed);
                (await client.AcquireAsync("logger/first", Brief)).Lost.Register(() => gate.Wait(Patience));
                var token = (await client.AcquireAsync("logger/second", Brief)).Lost;
                Assert.True(token.WaitHandle.WaitOne(Patience / 2), "the second loss was not reported");
                ExpectRenewal(kept);
            }
            finally
            {
                gate.Set();
            }
        }

        [Fact]
        public async Task AnInterruptedThreadStillReleases()
        {
            await using var client = await Shared.ConnectAsync();
            var ticket = await client.AcquireAsync("interrupted", Hour);
            var isStillInterrupted = false;
            var releasing = new Thread(() =>
            {
                Thread.CurrentThread.Interrupt();
                try
                {
                    ticket.Dispose();
                    Thread.Sleep(0);
                }
                catch (ThreadInterruptedException)
                {
                    isStillInterrupted = true;
                }
            });
            client.Driver.Read(_ => // An interrupt strikes only if the thread has to wait for the client's lock.
            {
                releasing.Start();
                return SpinWait.SpinUntil(() => releasing.ThreadState != System.Threading.ThreadState.Running, Patience);
            });
            releasing.Join();
            Assert.NotNull(await client.TryAcquireAsync("interrupted"));
            Assert.True(isStillInterrupted);
        }

        // REQ-SHUT-LOST
        [Fact]
        public async Task TicketsAreReportedLostBeforeDisposeReturns()
        {
            for (var round = 0; round < 100; round++)
            {
                var client = new FakeServer().Client;
                client.Driver.Settings.ReleaseOnClose = true; // The close then doesn't wait for the holder.
                var token = (await client.AcquireAsync("k")).Lost;
                await client.DisposeAsync();
                Assert.True(token.IsCancellationRequested);
            }
        }

        // REQ-SCOPE-REPORT
        [Fact]
        public async Task ALossIsReportedEvenIfTheCallerHasCancelled()
        {
            var server = new FakeServer();
            await using var client = server.Client;
            for (var round = 0; round < 20; round++)
            {
                using var source = new CancellationTokenSource();
                var lost = await Assert.ThrowsAsync<TicketingException>(() => client.WithTicketAsync("k", (ticket, token) =>
                {
                    source.Cancel();
                    server.Lose(ticket);
                    return Task.CompletedTask;
                }, null, source.Token));
                Assert.Equal(ErrorKind.Lost, lost.Kind);
            }
        }

        // REQ-BOUND-QUEUED REQ-SCOPE-LEAVE
        [Fact]
        public async Task LeavingABlockIsQuickWhileTheServerIsDown()
        {
            using var server = new TestServer();
            await using var client = await server.ConnectAsync(new ClientOptions { ReplyTimeout = 2 * Unit });
            var block = client.WithTicketAsync("k", (ticket, token) => Task.Run(server.Kill), Hour);
            await EventuallyAsync("the block has ended", () => block.IsCompleted);
            await block;
        }

        // REQ-EVENT-QUIET
        [Fact]
        public async Task CallersThatShareAKeyLogNothing()
        {
            var lines = new ConcurrentQueue<string>();
            var options = new ClientOptions { Log = (level, text) => lines.Enqueue($"{level} {text}") };
            await using (var client = await Shared.ConnectAsync(options))
            {
                await Task.WhenAll(Enumerable.Range(0, 4).Select(async _ =>
                {
                    for (var round = 0; round < 20; round++)
                        await client.WithTicketAsync("shared", (ticket, token) => client.PingAsync(token));
                }));
            }
            Assert.Empty(lines.Where(line => !line.StartsWith("Verbose")));
        }

        // REQ-SHUT-EXIT REQ-SHUT-EXITONLY: the program exits with one release queued behind a broken
        // connection, and with one ticket still in use.
        [Fact]
        public async Task AnExitSendsPendingReleasesAndNoOthers()
        {
            await using var client = await Shared.ConnectAsync();
            var start = new ProcessStartInfo(Environment.ProcessPath!) { RedirectStandardOutput = true };
            start.ArgumentList.Add(typeof(HostTests).Assembly.Location);
            foreach (var word in new[] { "--call", nameof(HostTests), nameof(Exit), Shared.Address })
                start.ArgumentList.Add(word);
            using var program = Process.Start(start)!;
            var token = (await program.StandardOutput.ReadToEndAsync()).Trim();
            await (await client.AcquireAsync("exit-left", new AcquireOptions { WaitTimeout = Patience })).ReleaseAsync();
            await (await client.AdoptAsync($"{token}:exit-used")).ReleaseAsync();
        }

        internal static void Exit(string address)
        {
            var url = $"ticketing://localhost:{IPEndPoint.Parse(address).Port}";
            var client = TicketingClient.ConnectAsync(url, new ClientOptions { ConnectFor = Patience }).Result;
            var (used, left) = (client.AcquireAsync("exit-used", Hour).Result, client.AcquireAsync("exit-left", Hour).Result);
            Console.WriteLine(used.Token);
            client.Driver.Transport.Lookup = host =>
            {
                Thread.Sleep(100); // Longer than a process needs to exit, and well within the client's second.
                return new[] { IPAddress.Loopback };
            };
            client.Driver.Do((core, nowNs) =>
            {
                core.Link.DropConnection("cut", nowNs);
                core.Link.ScheduleReconnect(nowNs);
            });
            _ = left.ReleaseAsync();
        }
    }
}
