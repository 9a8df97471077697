using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Globalization;
using System.IO;
using System.Linq;
using System.Net.Http;
using System.Text.Json;
using System.Threading.Tasks;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>A real server running in a separate process.</summary>
    internal sealed class TestServer : IDisposable
    {
        /// <summary>The unit of all real time in the tests. TEST_TIME_SCALE stretches it.</summary>
        internal static readonly TimeSpan Unit = TimeSpan.FromMilliseconds(100) *
            double.Parse(Environment.GetEnvironmentVariable("TEST_TIME_SCALE") ?? "1", CultureInfo.InvariantCulture);

        /// <summary>How long tests wait for an expected result. The timeout is generous, to allow for heavily
        /// loaded machines.</summary>
        internal static readonly TimeSpan Patience = 600 * Unit;

        /// <summary>The root of the clone. The tests run in clients/csharp/build/PROJECT/CONFIGURATION.</summary>
        internal static readonly string Repository = Path.GetFullPath("../../../../..", AppContext.BaseDirectory);

        private static readonly Lazy<TestServer> SharedServer = new Lazy<TestServer>(() => new TestServer());

        private readonly string[] arguments;
        private Process? process;
        private Dictionary<string, string> ready = new Dictionary<string, string>();

        static TestServer() => ClearVariables();

        /// <summary>Keeps the variables of the developer, or of an earlier test, from affecting clients and
        /// servers.</summary>
        internal static void ClearVariables()
        {
            foreach (var name in Environment.GetEnvironmentVariables().Keys.Cast<string>().ToArray())
            {
                if (name.StartsWith("TICKETING_", StringComparison.Ordinal) && name != "TICKETING_TEST_SERVER")
                    Environment.SetEnvironmentVariable(name, null);
            }
        }

        internal TestServer(params string[] arguments)
        {
            this.arguments = arguments;
            AppDomain.CurrentDomain.ProcessExit += (sender, what) => Kill();
            Start(arguments.Contains("--listen") ? null : "127.0.0.1:0");
        }

        /// <summary>The server shared by all tests that have no special requirements.</summary>
        internal static TestServer Shared => SharedServer.Value;

        internal string Url => ready["url"];

        internal string Address => ready["listen"];

        /// <summary>Polls an asynchronous condition until it is true.</summary>
        internal static async Task EventuallyAsync(string what, Func<Task<bool>> holds)
        {
            for (var watch = Stopwatch.StartNew(); !await holds(); await Task.Delay(10))
                Assert.True(watch.Elapsed < Patience, $"not so: {what}");
        }

        /// <summary>Polls a synchronous condition until it is true.</summary>
        internal static Task EventuallyAsync(string what, Func<bool> holds) =>
            EventuallyAsync(what, () => Task.FromResult(holds()));

        /// <summary>Kills the server to simulate a crash.</summary>
        internal void Kill()
        {
            process?.Kill();
            process?.WaitForExit();
            process?.Dispose();
            process = null;
        }

        /// <summary>Restarts the server on the port that it previously used for client connections. The HTTP
        /// port is not reused, because another process may have taken it in the meantime.</summary>
        internal void Restart() => Start(ready["listen"]);

        public void Dispose() => Kill();

        /// <summary>Connects a client for a test that may leave its tickets to the close.</summary>
        internal Task<TicketingClient> ConnectAsync(ClientOptions? options = null, bool releaseOnClose = true)
        {
            options ??= new ClientOptions();
            options.ReleaseOnClose = releaseOnClose;
            options.ConnectFor = Patience;
            options.Log ??= (level, text) => { };
            return TicketingClient.ConnectAsync(Url, options);
        }

        /// <summary>Returns the number of tickets and waiters on the server.</summary>
        internal async Task<(int Tickets, int Waiters)> CountsAsync()
        {
            using var client = new HttpClient(new HttpClientHandler { UseProxy = false }) { Timeout = Patience };
            client.DefaultRequestHeaders.ConnectionClose = true;
            using var status = JsonDocument.Parse(await client.GetStringAsync($"http://{ready["http-listen"]}/status"));
            return (status.RootElement.GetProperty("tickets").GetInt32(), status.RootElement.GetProperty("waiters").GetInt32());
        }

        internal Task ExpectEmptyAsync() =>
            EventuallyAsync("the server is empty", async () => await CountsAsync() == (0, 0));

        private void Start(string? listen)
        {
            var folder = Directory.CreateDirectory(Path.Combine(Path.GetTempPath(), $"ticketing-{Guid.NewGuid():N}"));
            try
            {
                var file = Path.Combine(folder.FullName, "ready");
                var launcher = Path.Combine(Repository, "clients", "test-server.sh");
                var start = new ProcessStartInfo(launcher) { RedirectStandardError = true, RedirectStandardOutput = true };
                var more = listen == null ? Array.Empty<string>() : new[] { "--listen", listen };
                var own = new[] { "--http-listen", "127.0.0.1:0", "--ready-file", file };
                foreach (var word in arguments.Concat(more).Concat(own))
                    start.ArgumentList.Add(word);
                process = Process.Start(start)!;
                var output = process.StandardError.ReadToEndAsync();
                process.OutputDataReceived += (sender, what) => { };
                process.BeginOutputReadLine();
                WaitUntilReady(file, output);
            }
            finally
            {
                folder.Delete(true);
            }
        }

        private void WaitUntilReady(string file, Task<string> output)
        {
            for (var watch = Stopwatch.StartNew(); ; System.Threading.Thread.Sleep(10))
            {
                var text = File.Exists(file) ? File.ReadAllText(file) : "";
                if (text.Contains("pid="))
                {
                    var lines = text.Trim().Split('\n').Select(line => line.Split('=', 2));
                    ready = lines.ToDictionary(pair => pair[0], pair => pair[1]);
                    return;
                }
                if (process!.HasExited || watch.Elapsed > Patience)
                    throw new InvalidOperationException($"the server did not start: {(process.HasExited ? output.Result : "")}");
            }
        }
    }
}
