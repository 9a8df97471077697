using System.Linq;
using Ticketing.Core;
using Xunit;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>Tests the core with a scripted server and a manual clock.</summary>
    public class CoreTests
    {
        private readonly Rig rig = new Rig();

        // REQ-DEFAULT-LEASE REQ-TICKET-EXPIRY: the default 30-second lease is renewed after 10 seconds. The
        // ticket's expiry time allows a 0.2 % margin for clock drift.
        [Fact]
        public void ATicketIsRenewedAfterAThirdOfItsLease()
        {
            var ticket = rig.Held("k", 7);
            Assert.Equal(rig.NowNs + 30_000 * Rig.Ms * 998 / 1000, ticket.ExpiresNs);
            rig.Pass(9_999);
            Assert.Equal("", rig.SentText());
            rig.Pass(1);
            var (name, values) = rig.Sent().Single();
            Assert.Equal("extend", name);
            Assert.Equal(30_000UL, values["lease_ms"]);
            rig.Reply("extended", ("request_id", 2), ("lease_ms", 30_000));
            Assert.Equal(rig.NowNs + 30_000 * Rig.Ms * 998 / 1000, ticket.ExpiresNs);
        }

        // REQ-DEFAULT-FIXED
        [Fact]
        public void ATicketWithItsOwnLeaseIsRenewed()
        {
            rig.Held("k", 7, leaseMs: 3_000);
            rig.Pass(1_000);
            var (name, values) = rig.Sent().Single();
            Assert.Equal(("extend", 3_000UL), (name, (ulong)values["lease_ms"]));
        }

        // REQ-DEFAULT-FIXED REQ-LOST-EXPIRED REQ-SCOPE-EXPIRED REQ-BOUND-LATE: a ticket that is not renewed is
        // lost when its lease expires. Releasing it afterwards still sends a request to the server, but the call
        // fails with ErrorKind.Lost.
        [Fact]
        public void AnUnrenewedTicketIsLostAtExpiryAndStillReleased()
        {
            var ticket = rig.Held("k", 7, leaseMs: 1_000, autoExtend: false);
            rig.Pass(997);
            Assert.Equal(TicketState.Held, ticket.State);
            rig.Pass(1);
            Assert.Equal(LostReason.Expired, ticket.LostReason);
            var call = new Call();
            rig.Core.Tickets.Release(ticket, call, rig.NowNs);
            Assert.Equal("release 2", rig.SentText());
            rig.Reply("released", ("request_id", 2));
            Assert.Equal(ErrorKind.Lost, Rig.Error(call).Kind);
        }

        // REQ-BOUND-UNSENT REQ-BOUND-CANCEL: when an acquire call is cancelled, the client sends a cancel
        // request only if it has already sent the acquire request.
        [Fact]
        public void ACancelRequestIsSentOnlyIfTheAcquireWasSent()
        {
            rig.Core.Abandon(rig.Acquire("k").Request, rig.NowNs);
            Assert.Equal("", rig.SentText());
            var request = rig.Acquire("k").Request;
            Assert.Equal("acquire 2", rig.SentText());
            rig.Core.Abandon(request, rig.NowNs);
            Assert.Equal("cancel 3", rig.SentText());
            rig.Reply("granted", ("request_id", 2), ("token", 7), ("waited_ms", 0));
            Assert.False(rig.Core.Tickets.Has(7));
        }

        // REQ-STOP-READ: if an acquire call is cancelled after the key has been granted, the client releases
        // the ticket exactly once.
        [Fact]
        public void ACancelAfterTheGrantReleasesTheTicket()
        {
            var (_, request) = rig.Acquire("k");
            rig.Sent();
            rig.Reply("granted", ("request_id", 1), ("token", 7), ("waited_ms", 0));
            rig.Core.Abandon(request, rig.NowNs);
            Assert.Equal("release 2", rig.SentText());
            rig.Core.Abandon(request, rig.NowNs);
            Assert.Equal("", rig.SentText());
        }

        // REQ-RESEND-ALL REQ-RESEND-CHECK: after reconnecting, the client resends unanswered requests and
        // checks that it still holds its tickets.
        [Fact]
        public void PendingRequestsAreResentAfterAReconnect()
        {
            rig.Held("k", 7);
            var (call, _) = rig.Acquire("other");
            Assert.Equal("acquire 2", rig.SentText());
            rig.Lose();
            rig.Pass(100);
            rig.Connect();
            Assert.Equal("acquire 2, extend 3", rig.SentText());
            rig.Reply("granted", ("request_id", 2), ("token", 8), ("waited_ms", 0));
            Assert.Equal(8UL, Rig.Result(call)!.Token);
        }

        // REQ-BOUND-WAIT: if the server does not reply, an acquire call times out one second after its
        // deadline, and the client sends a cancel request.
        [Fact]
        public void AWaitEndsASecondAfterItsDeadlineIfTheServerIsSilent()
        {
            var (call, _) = rig.Acquire("k", waitMs: 5_000);
            rig.Sent();
            rig.Pass(5_999);
            Assert.False(call.Task.IsCompleted);
            rig.Pass(1);
            Assert.Equal(ErrorKind.Timeout, Rig.Error(call).Kind);
            Assert.Equal("cancel 2", rig.SentText());
        }

        // REQ-LOST-DROP REQ-SCOPE-DROPPED: when the server drops a ticket, the client marks it as lost. A
        // later release call fails without contacting the server.
        [Fact]
        public void ADroppedTicketIsLostAndNotReleased()
        {
            var ticket = rig.Held("k", 7);
            rig.Reply("dropped", ("token", 7), ("reason", DropOperator));
            Assert.Equal(LostReason.Operator, ticket.LostReason);
            var call = new Call();
            rig.Core.Tickets.Release(ticket, call, rig.NowNs);
            rig.Run();
            Assert.Equal("", rig.SentText());
            Assert.Equal(LostReason.Operator, Rig.Error(call).LostReason);
        }

        // REQ-HOSTILE-REPLY: the client disconnects if the server replies twice to the same request.
        [Fact]
        public void ADuplicateReplyClosesTheConnection()
        {
            rig.Held("k", 7);
            rig.Reply("granted", ("request_id", 1), ("token", 8), ("waited_ms", 0));
            Assert.False(rig.Core.Link.IsReady);
            Assert.False(rig.Core.Tickets.Has(8));
        }

        // REQ-SHUT-ORDER REQ-SHUT-BOUND: when the client closes, it sends all its cancel and release requests
        // in one batch, then waits up to one second for the replies.
        [Fact]
        public void CloseWritesEverythingAtOnceAndWaitsASecond()
        {
            var (waiting, _) = rig.Acquire("waits");
            var ticket = rig.Held("k", 7);
            var closed = new Call();
            rig.Core.Close(closed, rig.NowNs);
            rig.Run();
            Assert.Equal("cancel 3, release 4", rig.SentText());
            Assert.Equal(LostReason.Closed, ticket.LostReason); // REQ-SHUT-LOST
            Assert.Equal(ErrorKind.Closed, Rig.Error(waiting).Kind);
            rig.Pass(999);
            Assert.False(closed.Task.IsCompleted);
            rig.Pass(1);
            Assert.True(closed.Task.IsCompleted);
        }

        /// <summary>Tests releasing a long-expired ticket after the client has closed. The call must fail
        /// immediately.</summary>
        [Fact]
        public void ReleasingAnOldLostTicketOfAClosedClientEndsAtOnce()
        {
            var old = rig.Held("old", 7, leaseMs: 1_000, autoExtend: false);
            rig.Pass(100_000);
            rig.Held("new", 8, leaseMs: 1_000, autoExtend: false);
            rig.Pass(2_000); // The client remembers lost tickets for a minute.
            rig.Core.Close(new Call(), rig.NowNs);
            rig.Run();
            var call = new Call();
            rig.Core.Tickets.Release(old, call, rig.NowNs);
            rig.Run();
            Assert.Equal(ErrorKind.Lost, Rig.Error(call).Kind);
        }
    }
}
