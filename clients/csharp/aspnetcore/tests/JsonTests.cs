using System.Text.Json;
using System.Text.Json.Serialization;
using Xunit;

namespace Ticketing.Tests;

/// <summary>Tests the client with System.Text.Json. The client's own tests can't, because they also run on the build for
/// .NET Standard.</summary>
public class JsonTests
{
    [Fact]
    public async Task KeysEventsAndTicketsBecomeJson()
    {
        var granted = new TaskCompletionSource<TicketingEvent>(TaskCreationOptions.RunContinuationsAsynchronously);
        void Record(TicketingEvent one)
        {
            if (one.Kind == EventKind.Granted)
                granted.SetResult(one);
        }
        await using var client = await TestServer.Shared.ConnectAsync(new ClientOptions { OnEvent = Record });
        await using var ticket = await client.AcquireAsync("json");
        Assert.Equal(ticket.Key, JsonSerializer.Deserialize<LockKey>(JsonSerializer.Serialize(ticket.Key)));
        var expected = $"\"Keys\":[\"json\"],\"Token\":\"{ticket.Token}\"";
        Assert.Contains(expected, JsonSerializer.Serialize(ticket));
        var grant = await granted.Task.WaitAsync(TestServer.Patience);
        Assert.Contains($"\"Kind\":{(int)EventKind.Granted},{expected}", JsonSerializer.Serialize(grant));
        Assert.Contains($"\"Token\":\"{ticket.Token}\"", JsonSerializer.Serialize(await client.InspectAsync("json")));
        Assert.Equal($"Granted \"json\" with token {ticket.Token}", grant.ToString());
    }

    [Fact]
    public void AKeyThatIsNotTextNeedsTheProgramsOwnConverter()
    {
        LockKey binary = new byte[] { 0xFF };
        Assert.Throws<JsonException>(() => JsonSerializer.Serialize(binary));
        Assert.Equal("\"/w==\"", JsonSerializer.Serialize(binary, new JsonSerializerOptions { Converters = { new Base64() } }));
    }

    private sealed class Base64 : JsonConverter<LockKey>
    {
        public override LockKey Read(ref Utf8JsonReader reader, Type type, JsonSerializerOptions options) =>
            reader.GetBytesFromBase64();

        public override void Write(Utf8JsonWriter writer, LockKey key, JsonSerializerOptions options) =>
            writer.WriteBase64StringValue(key.Span);
    }
}
