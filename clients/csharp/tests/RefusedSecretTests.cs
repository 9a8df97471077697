using System;
using System.IO;
using System.Threading.Tasks;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Tests the blocks that the conformance adapter doesn't use, while the secret is refused.</summary>
    public class RefusedSecretTests
    {
        private const string Secret = "the-first-long-secret";

        // REQ-BOUND-LATE
        [Fact]
        public async Task BothFormsOfDisposalReportTheLoss()
        {
            var file = Path.GetTempFileName();
            try
            {
                File.WriteAllText(file, Secret);
                using var server = new TestServer("--secret-file", file);
                await using var client = await server.ConnectAsync(new ClientOptions { Secret = Secret });
                var brief = new AcquireOptions { Lease = 20 * TestServer.Unit };
                var first = await client.AcquireAsync("a", brief);
                var second = await client.AcquireAsync("b", brief);
                server.Kill();
                File.WriteAllText(file, "the-second-long-secret");
                server.Restart();
                var refusal = await Assert.ThrowsAsync<TicketingException>(() => client.PingAsync());
                Assert.Equal(ErrorKind.Auth, refusal.Kind);
                await TestServer.EventuallyAsync("both leases have ended",
                                                 () => first.Remaining + second.Remaining == TimeSpan.Zero);
                Assert.Equal(ErrorKind.Lost, Assert.Throws<TicketingException>(first.Dispose).Kind);
                var lost = await Assert.ThrowsAsync<TicketingException>(() => second.DisposeAsync().AsTask());
                Assert.Equal(ErrorKind.Lost, lost.Kind);
            }
            finally
            {
                File.Delete(file);
            }
        }
    }
}
