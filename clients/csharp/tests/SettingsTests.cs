using System;
using System.Collections.Concurrent;
using System.ComponentModel;
using System.IO;
using System.Linq;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;
using Xunit;

namespace Ticketing.Tests
{
    /// <summary>Tests that settings work as people write them.</summary>
    public sealed class SettingsTests : IDisposable
    {
        private readonly string file = Path.GetTempFileName();

        public SettingsTests() => TestServer.ClearVariables();

        public void Dispose()
        {
            File.Delete(file);
            TestServer.ClearVariables();
        }

        // REQ-URL-SPACE
        [Fact]
        public void WhiteSpaceAroundAUrlAndItsCommasIsIgnored() =>
            Assert.Equal("a:1 b:2 c:3", string.Join(" ", Target.Parse(" ticketing://a:1, b:2 ,\tc:3\r\n").Endpoints));

        [Theory]
        [InlineData("ticketing://a:1 b:2", "white space")]
        [InlineData("ticketing://a:1,", "is empty")]
        [InlineData("ticketing://a:0", "65535$")]
        [InlineData("ticketing://::1", "brackets")]
        public void AWrongAddressGetsTheHintThatFits(string url, string hint) =>
            Assert.Matches(hint, Assert.Throws<TicketingException>(() => Target.Parse(url)).Message);

        /// <summary>The configuration binder skips a property whose converter can't read text.</summary>
        [Fact]
        public void AKeyCanBeBoundFromConfiguration()
        {
            var converter = TypeDescriptor.GetConverter(typeof(LockKey));
            Assert.True(converter.CanConvertFrom(typeof(string)));
            Assert.Equal(new LockKey(" staging/"), converter.ConvertFromInvariantString(" staging/"));
        }

        // REQ-URL-PREFIX
        [Fact]
        public async Task APrefixIsTextOrBytes()
        {
            await using var text = await TestServer.Shared.ConnectAsync(new ClientOptions { KeyPrefix = "é/" });
            var options = new ClientOptions { KeyPrefixBytes = new byte[] { 0xC3, 0xA9, 0x2F } };
            await using var bytes = await TestServer.Shared.ConnectAsync(options);
            await using var ticket = await text.AcquireAsync("k");
            Assert.Null(await bytes.TryAcquireAsync("k"));
            options.KeyPrefix = "é/";
            var both = await Assert.ThrowsAsync<TicketingException>(() => TestServer.Shared.ConnectAsync(options));
            Assert.Equal("set either KeyPrefix or KeyPrefixBytes, not both", both.Message);
        }

        // REQ-URL-PREFIXVARIABLE
        [Theory]
        [InlineData("staging/", "", false)]
        [InlineData("staging/", "production/", true)]
        [InlineData("staging/ ", "staging/", true)]
        [InlineData("staging/", "staging/", false)]
        [InlineData("", "staging/", false)]
        public void APrefixVariableThatDiffersIsWarnedOf(string variable, string prefix, bool warns)
        {
            Environment.SetEnvironmentVariable("TICKETING_KEY_PREFIX", variable);
            var lines = new ConcurrentQueue<string>();
            var options = new ClientOptions { KeyPrefix = prefix, Log = (level, text) => lines.Enqueue($"{level} {text}") };
            new TicketingClient("ticketing://192.0.2.1", options).Dispose(); // It doesn't connect.
            var warning = $"Warning TICKETING_KEY_PREFIX is \"{variable}\", but this client's key prefix is \"{prefix}\"; " +
                          "the client doesn't read that variable, so pass its value as KeyPrefix";
            Assert.Equal(warns ? warning : "", string.Join("\n", lines));
        }

        // REQ-URL-PREFIXVARIABLE
        [Fact]
        public void ThePrefixVariableNeedsAPrefix()
        {
            Environment.SetEnvironmentVariable("TICKETING_KEY_PREFIX", "staging/");
            var problem = Assert.Throws<TicketingException>(() => new TicketingClient("ticketing://127.0.0.1:1"));
            Assert.Contains("or an empty KeyPrefix to use none", problem.Message);
            new TicketingClient("ticketing://127.0.0.1:1", new ClientOptions { KeyPrefixBytes = Array.Empty<byte>() }).Dispose();
        }

        // REQ-BYTES-CUTNAME
        [Fact]
        public void AChosenNameThatIsCutIsWarnedOf()
        {
            var longest = new string('n', 64 - $";csharp/{Driver.Configuration.Version}".Length);
            var warning = $"the name \"{longest}_\" is too long, so others see it as \"{longest[3..]}…\"; " +
                          $"use at most {longest.Length} bytes";
            Assert.Equal(warning, Logged(new ClientOptions { Name = longest + "\n" }));
            Environment.SetEnvironmentVariable("TICKETING_NAME", longest + "_");
            Assert.Equal(warning, Logged(new ClientOptions()));
            Assert.Equal("", Logged(new ClientOptions { Name = longest }) + Logged(new ClientOptions { Label = "label" }));

            static string Logged(ClientOptions options)
            {
                var logged = "";
                options.Log = (level, text) => logged += text;
                new TicketingClient("ticketing://127.0.0.1:1", options).Dispose(); // It doesn't connect.
                return logged;
            }
        }

        [Fact]
        public void AWarningIsPrintedByDefault()
        {
            Environment.SetEnvironmentVariable("TICKETING_KEY_PREFIX", "staging/");
            var (before, printed) = (Console.Error, new StringWriter());
            Console.SetError(printed);
            try
            {
                new TicketingClient("ticketing://127.0.0.1:1", new ClientOptions { KeyPrefix = "a/" }).Dispose();
            }
            finally
            {
                Console.SetError(before);
            }
            Assert.Contains("Ticketing: TICKETING_KEY_PREFIX is", printed.ToString());
        }

        [Fact]
        public void ALazyClientRefusesConnectFor()
        {
            var options = new ClientOptions { ConnectFor = TimeSpan.FromSeconds(5) };
            var problem = Assert.Throws<TicketingException>(() => new TicketingClient("ticketing+unix:///unused", options));
            Assert.Equal(ErrorKind.InvalidArgument, problem.Kind);
            Assert.Contains("remove ConnectFor", problem.Message);
        }

        [Fact]
        public async Task TimeoutsMayBeInfinite()
        {
            var never = Timeout.InfiniteTimeSpan;
            var options = new ClientOptions { ConnectFor = never, ReplyTimeout = never };
            await using var client = await TicketingClient.ConnectAsync(TestServer.Shared.Url, options);
            foreach (var wait in new[] { never, TimeSpan.MaxValue })
                await (await client.AcquireAsync("never", new AcquireOptions { WaitTimeout = wait })).ReleaseAsync();
        }

        // REQ-URL-SECRET REQ-URL-EMPTY REQ-URL-SPACE REQ-ERROR-NOSECRET
        [Fact]
        public async Task TheSecretComesFromTheOptionTheVariableOrTheFile()
        {
            File.WriteAllText(file, "# The first is used.\r\nblue 0123456789abcdef\r\n");
            using var server = new TestServer("--secret-file", file);
            async Task<string> TryAsync(string? option)
            {
                try
                {
                    await (await server.ConnectAsync(new ClientOptions { Secret = option })).DisposeAsync();
                    return "accepted";
                }
                catch (TicketingException problem)
                {
                    return $"{problem.Kind} {problem.Message}";
                }
            }
            Assert.Matches("^Auth .*no secret is set", await TryAsync(null));
            Environment.SetEnvironmentVariable("TICKETING_SECRET_FILE", $" {file}\r");
            Assert.Equal("accepted", await TryAsync(null));
            Environment.SetEnvironmentVariable("TICKETING_SECRET", "0123456789abcdef ");
            Assert.Matches("^Auth .*came from TICKETING_SECRET,", await TryAsync(null));
            Assert.Equal("accepted", await TryAsync("0123456789abcdef"));
        }

        // REQ-URL-SECRETFILE REQ-TLS-MISSING REQ-TLS-VARIABLES
        [Theory]
        [InlineData("TICKETING_SECRET_FILE")]
        [InlineData("TICKETING_CA_FILE")]
        [InlineData("TICKETING_CLIENT_CERT_FILE")]
        public async Task AMissingOrEmptyFileIsNamed(string variable)
        {
            foreach (var (path, cause) in new[] { (file + ".missing", "does not exist"), (file, "contains no") })
            {
                Environment.SetEnvironmentVariable(variable, path);
                var wrong = await Assert.ThrowsAsync<TicketingException>(() =>
                    TicketingClient.ConnectAsync("ticketings://127.0.0.1:1"));
                Assert.Equal(ErrorKind.InvalidArgument, wrong.Kind);
                Assert.Contains(path, wrong.Message);
                Assert.Contains(cause, wrong.Message);
            }
        }

        // REQ-URL-SECRETFILE
        [Fact]
        public void SecretFilesAreParsedAsInTheSharedCases()
        {
            var cases = File.ReadLines(Path.Combine(TestServer.Repository, "spec", "secret-files.txt"))
                .Where(line => line != "" && line[0] != '#').Select(line => line.Split('\t')).ToArray();
            Assert.InRange(cases.Length, 50, 1000);
            Environment.SetEnvironmentVariable("TICKETING_SECRET_FILE", file);
            foreach (var fields in cases)
            {
                File.WriteAllBytes(file, Convert.FromHexString(fields[1].Trim('-')));
                string outcome;
                try
                {
                    var secret = Driver.Configuration.Driver(null, new ClientOptions()).Settings.Secret;
                    outcome = $"ok {Convert.ToHexString(secret).ToLowerInvariant()}";
                }
                catch (TicketingException problem)
                {
                    outcome = problem.Message.Replace($"the secret file {file}", "refused");
                    Assert.DoesNotContain("0123456789", outcome);
                }
                var line = fields[3] == "0" ? "" : $"line {fields[3]}: ";
                var expected = fields[2] == "ok" ? $"ok {fields[3]}\n" : $"refused: {line}.*(?i){Wording(fields[4])}";
                Assert.Matches($"^{expected}", outcome + $"\n({fields[0]})");
            }
        }

        private static string Wording(string cause) => cause switch
        {
            "empty" => "no secret",
            "hash" => "a comment or a secret",
            "length" => "1 to 1024 bytes",
            "order" => "a name or the secret",
            "twice" => "the same name",
            _ => cause,
        };
    }
}
