using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;
using Xunit;

namespace Ticketing.Tests;

/// <summary>Binds the client's options from configuration. This project uses the binder's source generator.</summary>
public class BindingTests
{
    /// <summary>The options that have no form as text.</summary>
    private static readonly string[] OnlyInCode = ["OnEvent", "Log", "Tls:Authorities", "Tls:ClientCertificate"];

    [Theory]
    [InlineData("Bind")]
    [InlineData("Get")]
    [InlineData("Configure")]
    public void NoOptionIsSkipped(string way)
    {
        var defaults = new ClientOptions { Defaults = new(), Tls = new() };
        var settings = Values(defaults).ToDictionary(one => one.Name, one => (string?)Other(one.Type, one.Value));
        var bound = Read(way, new ConfigurationBuilder().AddInMemoryCollection(settings).Build());
        Assert.InRange(settings.Count, 20, 100);
        var differing = Values(bound).Where(one => Show(one.Value) != settings[one.Name]).Select(one => one.Name);
        Assert.Equal("Secret SecretBytes", string.Join(" ", differing)); // They return placeholders.
    }

    [Theory]
    [InlineData("Bind")]
    [InlineData("Get")]
    [InlineData("Configure")]
    public async Task TheSecretIsBound(string way)
    {
        var timeout = $"ReplyTimeout={TestServer.Patience}"; // With SDK 8, Get drops the default.
        var file = Path.GetTempFileName();
        File.WriteAllText(file, "hunter2-hunter2-hunter2");
        using var server = new TestServer("--secret-file", file);
        File.Delete(file);
        foreach (var setting in new[] { "Secret=hunter2-hunter2-hunter2", "SecretBytes=aHVudGVyMi1odW50ZXIyLWh1bnRlcjI=" })
        {
            var bound = Read(way, new ConfigurationBuilder().AddCommandLine([setting, timeout]).Build());
            await using var client = await server.ConnectAsync(bound);
            Assert.Equal(0, (await client.InspectAsync("k")).HolderCount);
        }
    }

    [Theory]
    [InlineData("Bind")]
#if NET10_0_OR_GREATER // SDK 8's generator resets them, and the README warns of that.
    [InlineData("Get")]
#endif
    [InlineData("Configure")]
    public void OtherOptionsKeepTheirDefaults(string way)
    {
        var bound = Read(way, new ConfigurationBuilder().AddCommandLine(["Name=web"]).Build());
        Assert.Equal((new ClientOptions().ReplyTimeout, false), (bound.ReplyTimeout, bound.ReleaseOnClose));
    }

    private static ClientOptions Read(string way, IConfiguration section)
    {
        switch (way)
        {
            case "Bind":
                var options = new ClientOptions();
                section.Bind(options);
                return options;
            case "Get":
                return section.Get<ClientOptions>()!;
            default:
                using (var services = new ServiceCollection().Configure<ClientOptions>(section).BuildServiceProvider())
                    return services.GetRequiredService<IOptions<ClientOptions>>().Value;
        }
    }

    /// <summary>Lists the options by their names in the configuration.</summary>
    private static IEnumerable<(string Name, Type Type, object? Value)> Values(object options, string path = "") =>
        options.GetType().GetProperties().Where(one => !OnlyInCode.Contains(path + one.Name)).SelectMany(one =>
            one.GetValue(options) is var value && value is AcquireOptions or TlsOptions
                ? Values(value, $"{one.Name}:")
                : [(path + one.Name, Nullable.GetUnderlyingType(one.PropertyType) ?? one.PropertyType, value)]);

    /// <summary>Returns a setting that differs from the default value.</summary>
    private static string Other(Type type, object? value) => type.Name switch
    {
        "Boolean" => (value is not true).ToString(),
        "TimeSpan" => "00:00:07",
        "Byte[]" => "/w==",
        _ => "7",
    };

    private static string? Show(object? value) => value is byte[] bytes ? Convert.ToBase64String(bytes) : value?.ToString();
}
