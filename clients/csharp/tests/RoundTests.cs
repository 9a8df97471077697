using System.Diagnostics;
using System.Linq;
using Ticketing.Core;
using Xunit;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>Tests how the core finds the leader behind names and load balancers.</summary>
    public class RoundTests
    {
        private const string Hidden = "192.0.2.9:1";

        // REQ-CONNECT-ADDRESSES REQ-URL-RESOLVE
        [Fact]
        public void ASilentAddressIsSkippedAndADisconnectedOneIsTriedLast()
        {
            var rig = new Rig("locks");
            rig.Pass(9_000);
            rig.Resolve("192.0.2.1", "192.0.2.2", "192.0.2.3");
            rig.Pass(1_000);
            Assert.Equal("192.0.2.2", rig.Dialled.Last());
            rig.Connect();
            rig.Pass(5_000);
            rig.Lose();
            rig.Resolve("192.0.2.2", "192.0.2.3");
            Assert.Equal("192.0.2.3", rig.Dialled.Last());
        }

        [Fact]
        public void AnAbortedConnectLogsTheLastFailure()
        {
            var rig = new Rig("192.0.2.1", connectForMs: 60_000);
            var warnings = rig.Effects.OfType<LogLine>().Where(line => line.Level == TraceLevel.Warning);
            rig.Lose();
            Assert.Empty(warnings);
            rig.Core.Close(new Call(), rig.NowNs);
            rig.Run();
            Assert.Matches("gave up connecting: .*reset by peer", warnings.Single().Text);
        }

        // REQ-SERVICE-SINGLE
        [Fact]
        public void SingleServersFailIfTheUrlHasSeveralEndpoints()
        {
            var rig = new Rig("192.0.2.1,192.0.2.2");
            rig.Connect();
            Assert.False(rig.Opened.Task.IsCompleted);
            rig.Connect();
            Assert.Equal(ErrorKind.Connection, Rig.Error(rig.Opened).Kind);
            Assert.Matches("2.1:1: it is a single server, but the URL has several endpoints.*2.2:1: it is a single server",
                           Rig.Error(rig.Opened).Message);
        }

        // REQ-SERVICE-SINGLE
        [Fact]
        public void ASingleServerIsPassedOverForACluster()
        {
            var rig = new Rig("192.0.2.1,192.0.2.2");
            rig.Connect();
            Assert.Equal("192.0.2.2", rig.Dialled.Last());
            rig.Connect(RoleLeader, "192.0.2.2:1", slot: 0);
            Assert.True(rig.Opened.Task.IsCompletedSuccessfully);
        }

        [Fact]
        public void ASingleServerMayHaveSeveralAddresses()
        {
            var rig = new Rig("locks");
            rig.Resolve("192.0.2.1", "192.0.2.2");
            rig.Connect();
            Assert.True(rig.Opened.Task.IsCompletedSuccessfully);
        }

        // REQ-CONNECT-EXTRA REQ-CONNECT-SILENT
        [Theory]
        [InlineData(ClientExtraRoundsMax, true)]
        [InlineData(ClientExtraRoundsMax + 1, false)]
        public void ReachingAFollowerStartsExtraRoundsUpToALimit(int followers, bool isOpened)
        {
            var rig = new Rig("192.0.2.1");
            rig.Connect(RoleFollower, Hidden);
            rig.Pass(ClientConnectTimeoutMs);
            for (var met = 1; met < followers; met++)
            {
                rig.Pass(ClientExtraRoundDelayMs);
                rig.Connect(RoleFollower, Hidden);
            }
            Assert.Equal(1, rig.Dialled.Count(address => address == "192.0.2.9"));
            if (!isOpened)
            {
                Assert.Matches($"{Hidden}: no greeting.*--advertise", Rig.Error(rig.Opened).Message);
                return;
            }
            rig.Pass(ClientExtraRoundDelayMs);
            rig.Connect();
            Assert.True(rig.Opened.Task.IsCompletedSuccessfully);
        }
    }
}
