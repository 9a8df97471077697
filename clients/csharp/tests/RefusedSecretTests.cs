using System.Collections.Concurrent;
using System.IO;
using System.Linq;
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
        public async Task BothFormsOfUsingLogTheLoss()
        {
            var file = Path.GetTempFileName();
            try
            {
                File.WriteAllText(file, Secret);
                using var server = new TestServer("--secret-file", file);
                var lines = new ConcurrentQueue<string>();
                var options = new ClientOptions { Secret = Secret, Log = (level, text) => lines.Enqueue(text) };
                await using var client = await server.ConnectAsync(options);
                var brief = new AcquireOptions { Lease = 20 * TestServer.Unit };
                using (await client.AcquireAsync("a", brief))
                {
                    await using var later = await client.AcquireAsync("b", brief);
                    server.Kill();
                    File.WriteAllText(file, "the-second-long-secret");
                    server.Restart();
                    var refusal = await Assert.ThrowsAsync<TicketingException>(() => client.PingAsync());
                    Assert.Equal(ErrorKind.Auth, refusal.Kind);
                    await TestServer.EventuallyAsync("both leases have ended", () => later.LostReason != null);
                }
                var ends = lines.Where(line => line.Contains("at the end of its block"));
                await TestServer.EventuallyAsync("both blocks have logged", () => ends.Count() == 2);
                foreach (var line in ends)
                    Assert.Contains("is lost", line);
            }
            finally
            {
                File.Delete(file);
            }
        }
    }
}
