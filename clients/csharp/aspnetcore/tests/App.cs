using System.Collections.Concurrent;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Ticketing.Tests;

/// <summary>A host with Ticketing, which records what it logs.</summary>
internal sealed class App : ILoggerProvider, ILogger, IAsyncDisposable
{
    /// <summary>A URL at which no server listens.</summary>
    internal static readonly string Nowhere = $"ticketing+unix:///tmp/{Guid.NewGuid():N}";

    /// <param name="settings">Entries of the configuration section, as <c>Key=value</c>.</param>
    /// <param name="add">Adds services before Ticketing is added.</param>
    internal App(string[] settings, Action<IServiceCollection>? add = null)
    {
        TestServer.ClearVariables();
        var builder = Microsoft.Extensions.Hosting.Host.CreateEmptyApplicationBuilder(null);
        builder.Configuration.AddCommandLine(settings.Select(setting => $"Ticketing:{setting}").ToArray());
        builder.Logging.AddProvider(this);
        add?.Invoke(builder.Services);
        builder.Services.AddTicketing();
        Host = builder.Build();
    }

    internal IHost Host { get; }
    internal ConcurrentQueue<string> Lines { get; } = new();
    internal ITicketingClient Client => Get<ITicketingClient>();

    internal T Get<T>() where T : notnull => Host.Services.GetRequiredService<T>();

    internal Task ExpectLogAsync(string start) =>
        TestServer.EventuallyAsync($"\"{start}\" is logged", () => Lines.Any(line => line.StartsWith(start)));

    public ValueTask DisposeAsync() => ((IAsyncDisposable)Host).DisposeAsync();

    ILogger ILoggerProvider.CreateLogger(string category) => this;

    void IDisposable.Dispose() { }

    IDisposable? ILogger.BeginScope<TState>(TState state) => null;

    bool ILogger.IsEnabled(LogLevel level) => true;

    void ILogger.Log<TState>(LogLevel level, EventId id, TState state, Exception? error, Func<TState, Exception?, string> show) =>
        Lines.Enqueue($"{level}: {show(state, error)}");
}
