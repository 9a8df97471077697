using System;
using System.Linq;
using Ticketing.Core;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Tests the core after its program has stood still, or has run out of memory.</summary>
    public class StallTests
    {
        // REQ-HOST-STALL
        [Fact]
        public void AGreetingIsReadAfterAStall()
        {
            var rig = new Rig("192.0.2.1");
            rig.Stall(3500);
            rig.Connect();
            Assert.True(rig.Opened.Task.IsCompletedSuccessfully);
        }

        // REQ-HOST-STALL
        [Fact]
        public void ASilentServerTimesOutAfterAStallAndTheGracePeriod()
        {
            var rig = new Rig("192.0.2.1");
            rig.Stall(60_000);
            rig.Pass(2249);
            Assert.False(rig.Opened.Task.IsCompleted);
            rig.Pass(1);
            Assert.Equal(ErrorKind.Connection, Rig.Error(rig.Opened).Kind);
        }

        // REQ-HOST-STALL
        [Theory]
        [InlineData(0)]
        [InlineData(2000)]
        public void AGrantIsReadAfterAStall(int waitMs)
        {
            var rig = new Rig("192.0.2.1");
            rig.Connect(keepaliveS: 5);
            var (call, request) = rig.Acquire("k", waitMs: (uint)waitMs);
            rig.Sent();
            rig.Stall(20_000);
            rig.Reply("granted", ("request_id", request.Id), ("token", 7), ("waited_ms", 0));
            Assert.NotNull(Rig.Result(call));
        }

        // REQ-HOST-STALL REQ-HOST-COST
        [Fact]
        public void ARequestAllowsForAStallOnlyWhenItsAlarmFires()
        {
            var rig = new Rig();
            var (call, request) = rig.Inspect("k");
            var dueNs = request.DueNs;
            rig.Stall(3000);
            Assert.Equal(dueNs, request.DueNs);
            rig.Pass(9249);
            Assert.False(call.Task.IsCompleted);
            rig.Pass(1);
            Assert.Equal(ErrorKind.Connection, Rig.Error(call).Kind);
        }

        // REQ-BOUND-REPLY
        [Fact]
        public void AStallDoesNotExtendTheTimeoutOfALaterCall()
        {
            var rig = new Rig();
            rig.Stall(3000);
            var (call, _) = rig.Inspect("k");
            rig.Pass(10_000);
            Assert.Equal(ErrorKind.Connection, Rig.Error(call).Kind);
        }

        // REQ-HOST-STALL
        [Fact]
        public void AnExtendThatWaitsForAnotherAllowsForAStall()
        {
            var rig = new Rig();
            var ticket = rig.Held("k", 7, leaseMs: 60_000);
            rig.Core.Tickets.Extend(ticket, 60_000, new Call(), rig.NowNs);
            rig.Core.Tickets.Extend(ticket, 70_000, new Call(), rig.NowNs);
            rig.Sent();
            rig.Stall(20_000);
            rig.Reply("extended", ("request_id", 2), ("lease_ms", 60_000));
            Assert.Equal("extend 3", rig.SentText());
        }

        // REQ-BOUND-REPLY
        [Fact]
        public void ACallTimesOutInAProgramThatStallsAgainAndAgain()
        {
            var rig = new Rig();
            var (call, _) = rig.Inspect("k");
            for (var i = 0; i < 150; i++)
                rig.Stall(600, lateMs: 500);
            Assert.True(call.Task.IsCompleted);
        }

        // REQ-HOST-STALL REQ-SHUT-OFFLINE
        [Fact]
        public void CloseStillReleasesAfterAStall()
        {
            var (rig, _) = ClosingWithoutAServer();
            rig.Stall(3000);
            rig.Connect();
            Assert.Equal("release 2", rig.SentText());
        }

        // REQ-SHUT-BOUND: the first round began before the call, when the server may have been down.
        [Theory]
        [InlineData(0, 1000, 5)]
        [InlineData(1, 1000, 5)]
        [InlineData(2, 1000, 2)]
        [InlineData(0, 60_000, 2)]
        public void StallsProlongCloseUntilARoundOfItsOwnFails(int failedRounds, int stallMs, int stalls)
        {
            var (rig, closed) = ClosingWithoutAServer();
            for (var i = 0; i < failedRounds; i++)
            {
                rig.Lose();
                rig.Pass(200);
            }
            for (var i = 0; i < stalls; i++)
            {
                Assert.False(closed.Task.IsCompleted);
                rig.Stall(stallMs, lateMs: stallMs);
            }
            Assert.True(closed.Task.IsCompleted);
        }

        private static (Rig, Call) ClosingWithoutAServer()
        {
            var (rig, closed) = (new Rig(), new Call());
            rig.Held("k", 7);
            rig.Lose();
            rig.Pass(200);
            rig.Core.Close(closed, rig.NowNs);
            return (rig, closed);
        }

        // REQ-HOST-STALL REQ-ALIVE-DEAD: a gateway has forgotten the connection of a frozen process.
        [Fact]
        public void TheFirstTryAfterAThawSucceedsAlthoughTheConnectionIsDead()
        {
            var rig = new Rig("192.0.2.1");
            rig.Connect(keepaliveS: 5);
            rig.Stall(60_000);
            var (call, request) = rig.Acquire("k", waitMs: 0);
            for (var ms = 0; ms < 5500 && rig.Dialled.Count() == 1; ms += 10)
            {
                rig.Sent();
                rig.Pass(10);
            }
            Assert.Equal(2, rig.Dialled.Count());
            rig.Connect();
            Assert.Equal($"acquire {request.Id}", rig.SentText());
            rig.Reply("granted", ("request_id", request.Id), ("token", 7), ("waited_ms", 0));
            Assert.NotNull(Rig.Result(call));
        }

        // REQ-HOST-STALL REQ-HOST-EXPIRED
        [Fact]
        public void AStallDoesNotPostponeALeasesExpiry()
        {
            var rig = new Rig();
            var ticket = rig.Held("k", 7, leaseMs: 2000);
            rig.Stall(2000);
            Assert.Equal(LostReason.Expired, ticket.LostReason);
        }

        // REQ-HOST-DEATH REQ-BYTES-NOREUSE
        [Fact]
        public void ARecoveryKeepsThePendingReleaseAndCancelsTheWait()
        {
            var rig = new Rig();
            rig.Core.Tickets.Release(rig.Held("k", 7), null, rig.NowNs);
            var (call, _) = rig.Acquire("other");
            rig.Sent();
            rig.Core.Recover(new OutOfMemoryException(), rig.NowNs);
            rig.Pass(50);
            rig.Connect();
            Assert.Equal(ErrorKind.Connection, Rig.Error(call).Kind);
            Assert.Equal("release 2, cancel 4", rig.SentText());
        }

        // REQ-HOST-DEATH: memory runs out after the reply's request has left the table.
        [Fact]
        public void ARecoveryFailsTheCallWhoseReplyWasBeingRead()
        {
            var rig = new Rig();
            var (call, request) = rig.Acquire("k");
            rig.Sent();
            rig.Core.Requests.TakePending(request.Id, _ => true);
            rig.Core.Recover(new OutOfMemoryException(), rig.NowNs);
            rig.Run();
            Assert.Equal(ErrorKind.Connection, Rig.Error(call).Kind);
        }
    }
}
