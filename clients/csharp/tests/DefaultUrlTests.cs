using System;
using System.Text;
using Ticketing.Core;
using Ticketing.Driver;
using Ticketing.Wire;
using Xunit;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>REQ-URL-UNSET: tests the hint about the default address. The rig opens no socket.</summary>
    public sealed class DefaultUrlTests : IDisposable
    {
        private const string Hint = "; TICKETING_URL is unset, so the client tried the default address$";
        private const string Default = "ticketing://127.0.0.1:5225";

        public DefaultUrlTests() => TestServer.ClearVariables();

        public void Dispose() => TestServer.ClearVariables();

        [Fact]
        public void AFailedConnectHasTheHint()
        {
            var rig = Create(null, isLazy: false);
            rig.Lose();
            Assert.Matches($"127.0.0.1:5225: reset by peer{Hint}", Rig.Error(rig.Opened).Message);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public void ARefusedSecretHasTheHint(bool isLazy)
        {
            var rig = Create(null, isLazy);
            var call = isLazy ? rig.Acquire("k").Call : rig.Opened;
            var greeting = Bytes.Join(GreetingMagic, new byte[] { 4, 5, ModeStandalone, 255 }, rig.Nonce);
            rig.Core.Receive(rig.Core.Link.Serial, greeting, rig.NowNs);
            rig.Reply("error", ("request_id", 0), ("code", (int)ErrorAuthFailed), ("text", Encoding.ASCII.GetBytes("no")));
            Assert.Equal(ErrorKind.Auth, Rig.Error(call).Kind);
            Assert.Matches(Hint, Rig.Error(call).Message);
        }

        [Fact]
        public void TheCallsOfALazyClientHaveTheHint()
        {
            var rig = Create(null, isLazy: true);
            var calls = new[] { rig.Inspect("k").Call, rig.Acquire("k", waitMs: 500).Call };
            rig.Lose();
            rig.Pass(ClientReplyTimeoutMs);
            foreach (var call in calls)
                Assert.Matches(Hint, Rig.Error(call).Message);
        }

        [Fact]
        public void AClientThatHasConnectedHasNoHint()
        {
            var rig = Create(null, isLazy: false);
            rig.Connect();
            rig.Lose();
            var (call, _) = rig.Inspect("k");
            rig.Pass(ClientReplyTimeoutMs);
            Assert.DoesNotContain("TICKETING_URL", Rig.Error(call).Message);
        }

        [Theory]
        [InlineData(true)]
        [InlineData(false)]
        public void AGivenUrlHasNoHint(bool isFromVariable)
        {
            Environment.SetEnvironmentVariable("TICKETING_URL", isFromVariable ? Default : null);
            var rig = Create(isFromVariable ? null : Default, isLazy: false);
            rig.Lose();
            Assert.DoesNotContain("TICKETING_URL", Rig.Error(rig.Opened).Message);
        }

        private static Rig Create(string? url, bool isLazy) =>
            new Rig(Configuration.Driver(url, new ClientOptions()).Settings, isLazy);
    }
}
