using System.Linq;
using System.Text;
using Ticketing.Core;
using Ticketing.Wire;
using Xunit;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>Tests the protocol version, labels, limits and inspection against a scripted server.</summary>
    public class VersionTests
    {
        private readonly Rig rig = new Rig();

        // REQ-VERSION-HIGHEST
        [Theory]
        [InlineData(5)]
        [InlineData(6)]
        public void TheHelloHasVersion5(int offered)
        {
            Reconnect(offered);
            Assert.Equal(5UL, rig.Hello["version"]);
            Assert.Equal("test é", Encoding.UTF8.GetString((byte[])rig.Hello["label"]));
        }

        // REQ-CONN-VERSION
        [Theory]
        [InlineData(4, 4)]
        [InlineData(6, 7)]
        public void AServerWithoutVersion5GetsNoHello(int lowest, int highest)
        {
            var opening = new Rig("192.0.2.1");
            var fields = new byte[] { (byte)lowest, (byte)highest, ModeStandalone, 255 };
            opening.Core.Receive(opening.Core.Link.Serial, Bytes.Join(GreetingMagic, fields, opening.Nonce), opening.NowNs);
            opening.Run();
            Assert.Empty(opening.Sent());
            Assert.Matches($"no common version: the server speaks {lowest} to {highest}, this client 5$",
                           Rig.Error(opening.Opened).Message);
        }

        [Fact]
        public void AnInspectIsResentUntilItsReplyTimeout()
        {
            var (call, _) = rig.Inspect("k");
            rig.Sent();
            Reconnect(5);
            Assert.Equal("inspect 1", rig.SentText());
            rig.Pass(ClientReplyTimeoutMs);
            Assert.Equal(ErrorKind.Connection, Rig.Error(call).Kind);
        }

        [Theory]
        [InlineData(ErrorUpgradePending, ErrorKind.InvalidArgument)]
        [InlineData(ErrorForbidden, ErrorKind.Auth)]
        public void ARefusalFailsOnlyItsCall(int code, ErrorKind kind)
        {
            var calls = new[] { rig.Acquire("k", limit: 2), rig.Inspect("k") };
            rig.Sent();
            foreach (var (call, request) in calls)
            {
                Assert.False(call.Task.IsCompleted);
                rig.Reply("error", ("request_id", request.Id), ("code", code), ("text", Encoding.ASCII.GetBytes("because")));
                Assert.Equal(kind, Rig.Error(call).Kind);
                Assert.Contains("because", Rig.Error(call).Message);
            }
            Assert.True(rig.Core.Link.IsReady);
        }

        [Fact]
        public void TheLongWaitWarningConsidersEveryOwnTicketOfAKey()
        {
            rig.Held("k", 7, leaseMs: 60_000, limit: HolderLimitShared);
            rig.Core.Tickets.Release(rig.Held("k", 8, leaseMs: 60_000, limit: HolderLimitShared), null, rig.NowNs);
            rig.Acquire("k");
            rig.Pass(ClientWaitWarningMs);
            rig.Held("later", 9, leaseMs: 60_000);
            rig.Acquire("later");
            rig.Pass(ClientWaitWarningMs);
            Assert.Equal(2, rig.Effects.OfType<LogLine>().Count(line => line.Text.Contains("holds itself")));
        }

        [Fact]
        public void NamesAreSanitisedAndInvalidLabelsAreRejected()
        {
            string Text(string name) => Encoding.UTF8.GetString(Label.FromName(name, "1"));
            Assert.Equal("müller café___😀;csharp/1", Text("müller café\n\u0085\uD800😀"));
            Assert.Equal(new string('請', 17) + "…;csharp/1", Text(new string('請', 30)));
            Assert.Equal(new string('n', 55) + ";csharp/1", Text(new string('n', 55)));
            foreach (var label in new[] { "", "a\tb", "\u009F", "\uDC00", new string('é', 33) })
                Assert.Contains("Label needs", Assert.Throws<TicketingException>(() => Label.Explicit(label)).Message);
        }

        private void Reconnect(int version)
        {
            rig.Lose();
            rig.Pass(ClientBackoffMsMax);
            rig.Connect(version: (byte)version);
        }
    }
}
