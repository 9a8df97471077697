using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.RegularExpressions;
using Microsoft.Extensions.Configuration;
using Xunit;

namespace Ticketing.Tests;

/// <summary>Runs the client README's examples for configuration and JSON. This project uses the binder's source
/// generator.</summary>
public class ReadmeTests
{
    [Theory]
    [InlineData("static ClientOptions ReadOptions")]
    [InlineData("class KeyAsText")]
    public void TheExampleIsInThisFile(string start)
    {
        var readme = File.ReadAllText(Path.GetFullPath("../../../README.md", ThisFile()));
        var example = Regex.Match(readme, $"```csharp\n({start}.*?)```", RegexOptions.Singleline);
        Assert.True(example.Success, "the README has no such example");
        Assert.Contains(example.Groups[1].Value, File.ReadAllText(ThisFile()).Replace("\n    ", "\n"));
    }

    [Fact]
    public void BindingKeepsThePrefixAndTheDefaults()
    {
        string[] settings = ["KeyPrefix=é/", "Defaults:Lease=00:00:05", "Tls:CaFile=ca.pem"];
        var options = ReadOptions(new ConfigurationBuilder().AddCommandLine(settings).Build());
        Assert.Equal("é/", options.KeyPrefix.ToString());
        Assert.Equal((TimeSpan.FromSeconds(5), "ca.pem"), (options.Defaults?.Lease, options.Tls?.CaFile));
        Assert.Equal((new ClientOptions().ReplyTimeout, true), (options.ReplyTimeout, options.ReleaseOnClose));
        new TicketingClient(App.Nowhere, ReadOptions(new ConfigurationBuilder().Build())).Dispose();
    }

    [Fact]
    public async Task KeysAndEventsBecomeJson()
    {
        var json = new JsonSerializerOptions { Converters = { new KeyAsText() } };
        var granted = new TaskCompletionSource<TicketingEvent>(TaskCreationOptions.RunContinuationsAsynchronously);
        void Record(TicketingEvent one)
        {
            if (one.Kind == EventKind.Granted)
                granted.SetResult(one);
        }
        await using var client = await TestServer.Shared.ConnectAsync(new ClientOptions { OnEvent = Record });
        await using var ticket = await client.AcquireAsync("json");
        Assert.Equal(ticket.Key, JsonSerializer.Deserialize<LockKey>(JsonSerializer.Serialize(ticket.Key, json), json));
        var written = JsonSerializer.Serialize(await granted.Task.WaitAsync(TestServer.Patience), json);
        Assert.Contains($"\"Keys\":[\"json\"],\"Token\":{ticket.Token}", written);
    }

    private static string ThisFile([CallerFilePath] string path = "") => path;

    static ClientOptions ReadOptions(IConfiguration section)
    {
        var options = new ClientOptions();
        section.Bind(options);
        options.KeyPrefix = section["KeyPrefix"];
        return options;
    }

    class KeyAsText : JsonConverter<LockKey>
    {
        public override LockKey Read(ref Utf8JsonReader reader, Type type, JsonSerializerOptions options) =>
            reader.GetString();

        public override void Write(Utf8JsonWriter writer, LockKey key, JsonSerializerOptions options) =>
            writer.WriteStringValue(key.ToString());
    }
}
