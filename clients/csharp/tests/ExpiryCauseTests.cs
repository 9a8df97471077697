using System.Linq;
using Ticketing.Core;
using Xunit;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>Tests the cause that the error and the log line give for an expiry.</summary>
    public class ExpiryCauseTests
    {
        private const string Lost = "the ticket for \"k\" with token 7 is lost ";
        private const string Off = ": its lease ended, and automatic renewal (AutoExtend) is off";
        private const string Unconfirmed = ": no renewal was confirmed in time";

        private readonly Rig rig = new Rig();

        [Fact]
        public void AFixedLeaseIsNamedEvenIfTheProgramWasLate()
        {
            var ticket = rig.Held("k", 7, leaseMs: 3_000, autoExtend: false);
            rig.Freeze(9_000);
            AssertLost(ticket, "(expired)" + Off);
        }

        [Fact]
        public void APauseIsNamed()
        {
            var ticket = Renewed(3_000);
            rig.Stall(5_299);
            AssertLost(ticket, "(expired)" + Late("4.2"));
        }

        [Fact]
        public void AnUnansweredRenewalIsNamed()
        {
            var ticket = Renewed(3_000);
            rig.Pass(3_000);
            AssertLost(ticket, "(expired)" + Unconfirmed);
        }

        [Fact]
        public void AnUnansweredExtendOfAFixedLeaseIsNamed()
        {
            var ticket = rig.Held("k", 7, leaseMs: 3_000, autoExtend: false);
            rig.Core.Tickets.Extend(ticket, 3_000, new Call(), rig.NowNs);
            rig.Freeze(9_000);
            AssertLost(ticket, "(expired)" + Unconfirmed);
        }

        [Fact]
        public void TwoLateStepsAddUpToASixthOfTheLease()
        {
            var ticket = Renewed(3_000);
            rig.Freeze(1_250);
            rig.Freeze(1_994);
            AssertLost(ticket, "(expired)" + Late("0.5"));
        }

        [Fact]
        public void LessThanASixthOfTheLeaseIsNotBlamed()
        {
            var ticket = Renewed(3_000);
            rig.Freeze(1_250);
            rig.Freeze(1_993);
            AssertLost(ticket, "(expired)" + Unconfirmed);
        }

        [Fact]
        public void ShortDelaysDoNotAddUp()
        {
            var ticket = Renewed(600);
            rig.Freeze(300);
            rig.Freeze(398);
            AssertLost(ticket, "(expired)" + Unconfirmed);
        }

        [Fact]
        public void AConfirmedRenewalClearsTheLateness()
        {
            var ticket = Renewed(3_000);
            rig.Freeze(1_900);
            ConfirmRenewal(ticket);
            rig.Pass(3_000);
            AssertLost(ticket, "(expired)" + Unconfirmed);
        }

        [Fact]
        public void ADeadServerIsNotBlamedOnALateProgram()
        {
            var ticket = Renewed(3_000);
            FailRound();
            rig.Freeze(9_000);
            AssertLost(ticket, "(expired)" + Unconfirmed);
        }

        [Fact]
        public void AConfirmedRenewalClearsTheOutage()
        {
            var ticket = Renewed(3_000);
            FailRound();
            rig.Pass(500);
            rig.Connect();
            ConfirmRenewal(ticket);
            rig.Freeze(5_000);
            AssertLost(ticket, "(expired)" + Late("4.0"));
        }

        [Fact]
        public void TheServersNoticeGetsTheCause()
        {
            var ticket = Renewed(3_000);
            rig.Freeze(2_000);
            rig.Reply("dropped", ("token", 7), ("reason", DropLeaseOver));
            AssertLost(ticket, "(lease_over)" + Late("1.0"));
        }

        [Fact]
        public void AnotherReasonGetsNoCause()
        {
            var ticket = Renewed(3_000);
            rig.Freeze(2_000);
            rig.Reply("dropped", ("token", 7), ("reason", DropOperator));
            AssertLost(ticket, "(operator)");
        }

        [Fact]
        public void AGrantThatIsReadTooLateIsNamed()
        {
            var (call, request) = rig.Acquire("k", leaseMs: 3_000);
            rig.Sent();
            rig.Freeze(3_000);
            rig.Reply("granted", ("request_id", request.Id), ("token", 7), ("waited_ms", 0));
            Assert.Equal(Lost + "(expired): its lease had ended when the client read the grant", Rig.Error(call).Message);
        }

        [Fact]
        public void ADropThatStoppedTheRenewalIsNamed()
        {
            var ticket = Renewed(3_000);
            rig.Core.Tickets.OnUnreachable(ticket, rig.NowNs);
            rig.Pass(3_000);
            AssertLost(ticket, "(expired): automatic renewal had stopped, because the program kept no reference to the ticket");
        }

        [Fact]
        public void ADropIsNotBlamedForAFixedLease()
        {
            var ticket = rig.Held("k", 7, leaseMs: 3_000, autoExtend: false);
            rig.Core.Tickets.OnUnreachable(ticket, rig.NowNs);
            rig.Pass(3_000);
            AssertLost(ticket, "(expired)" + Off);
        }

        private static string Late(string seconds) =>
            $": the client ran at least {seconds} s late, because the program was blocked or paused";

        private HeldTicket Renewed(uint leaseMs) => rig.Held("k", 7, leaseMs);

        private void ConfirmRenewal(HeldTicket ticket)
        {
            rig.Sent();
            rig.Reply("extended", ("request_id", ticket.Extending!.Id), ("lease_ms", (int)ticket.LeaseMs));
        }

        /// <summary>Breaks the connection, and fails the next attempt.</summary>
        private void FailRound()
        {
            rig.Lose();
            rig.Pass(200);
            rig.Lose();
        }

        private void AssertLost(HeldTicket ticket, string ending)
        {
            var call = new Call();
            rig.Core.Tickets.Extend(ticket, 1, call, rig.NowNs);
            rig.Run();
            Assert.Equal(Lost + ending, Rig.Error(call).Message);
            Assert.Equal(1, rig.Effects.OfType<LogLine>().Count(line => line.Text == Lost + ending));
        }
    }
}
