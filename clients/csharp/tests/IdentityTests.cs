using System.Linq;
using Ticketing.Driver;
using Xunit;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>Tests the client id in the core's hellos. The rig's own id is 1.</summary>
    public class IdentityTests
    {
        // REQ-BYTES-COPIES
        [Fact]
        public void CoresWithOneRandomIdSendDifferentIds()
        {
            Assert.Equal(0x0809_0A0B_0C0D_0E0EUL, IdAfter(new Rig("192.0.2.1", hasRandomId: true), 0x00));
            Assert.Equal(0xF8F9_FAFB_FCFD_FEFEUL, IdAfter(new Rig("192.0.2.1", hasRandomId: true), 0xF0));
        }

        // REQ-BYTES-COPIES
        [Fact]
        public void ACoreKeepsItsIdOnLaterConnections()
        {
            var rig = new Rig("192.0.2.1", hasRandomId: true);
            var first = IdAfter(rig, 0x00);
            rig.Lose();
            rig.Pass(100);
            Assert.Equal(first, IdAfter(rig, 0xF0));
        }

        // REQ-BYTES-COPIES
        [Fact]
        public void AScoutSendsTheSameId()
        {
            var rig = new Rig("nodes", hasRandomId: true) { Nonce = NonceFrom(0x00) };
            rig.Resolve("192.0.2.1");
            rig.Connect(RoleLeader, "192.0.2.1:1", slot: 0, keepaliveS: 2);
            var first = (ulong)rig.Hello["client_id"];
            rig.Pass(3000);
            rig.Resolve("192.0.2.1", "192.0.2.2");
            rig.Nonce = NonceFrom(0xF0);
            rig.Connect(RoleFollower, "192.0.2.1:1", slot: 1);
            Assert.True(rig.Core.Link.IsReady);
            Assert.Equal((first, 2UL), ((ulong)rig.Hello["client_id"], (ulong)rig.Hello["connection"]));
        }

        // REQ-BYTES-COPIES
        [Fact]
        public void AGivenIdIsSentUnchanged()
        {
            Assert.Equal(1UL, IdAfter(new Rig("192.0.2.1"), 0xF0));
            Assert.False(Configuration.Driver("ticketing://192.0.2.1", new ClientOptions { ClientId = 1 }).Settings.HasRandomId);
            Assert.True(Configuration.Driver("ticketing://192.0.2.1", new ClientOptions()).Settings.HasRandomId);
        }

        private static byte[] NonceFrom(int first) => Enumerable.Range(first, 16).Select(value => (byte)value).ToArray();

        /// <summary>Connects to a server whose nonce counts up from a byte, and returns the hello's client id.</summary>
        private static ulong IdAfter(Rig rig, int firstByte)
        {
            rig.Nonce = NonceFrom(firstByte);
            rig.Connect();
            return (ulong)rig.Hello["client_id"];
        }
    }
}
