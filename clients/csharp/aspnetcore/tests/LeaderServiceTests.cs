using System.Reflection;
using System.Threading.Channels;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;
using Ticketing.AspNetCore;
using Ticketing.Testing;
using Xunit;

namespace Ticketing.Tests;

/// <summary>Tests the hosted service that works while it holds a key.</summary>
public sealed class LeaderServiceTests : IDisposable
{
    private readonly FakeServer server = new();
    private readonly Channel<Ticket> terms = Channel.CreateUnbounded<Ticket>();
    private Func<CancellationToken, Task> work = token => Task.Delay(Timeout.Infinite, token);

    public void Dispose() => server.Client.Dispose();

    [Theory]
    [InlineData("cancelled")]
    [InlineData("returns")]
    [InlineData("fails")]
    public async Task AfterALossItWaitsForTheKeyAgain(string ending)
    {
        work = async token =>
        {
            await Task.Delay(Timeout.Infinite, token).ContinueWith(_ => { });
            if (ending != "returns")
                throw ending == "fails" ? new IOException("stale token") : new OperationCanceledException(token);
        };
        await using var app = await StartAsync(server.Client);
        var first = await NextTermAsync();
        var rival = server.Client.AcquireAsync("leader");
        server.Lose(first);
        await TestServer.EventuallyAsync("it waits", async () => (await server.Client.InspectAsync("leader")).WaiterCount == 1);
        Assert.False(terms.Reader.TryPeek(out _));
        await (await rival).ReleaseAsync();
        Assert.True((await NextTermAsync()).Token > first.Token);
        await app.ExpectLogAsync("Warning: Stopped leading leader");
        await app.Host.StopAsync();
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task WorkThatEndsReleasesTheKeyAndEndsTheService(bool fails)
    {
        work = token => fails ? throw new TicketingException(ErrorKind.Connection, "its own") : Task.CompletedTask;
        var service = new Service(this, server.Client, "leader", NullLogger.Instance);
        await service.StartAsync(default).ContinueWith(_ => { });
        await service.ExecuteTask!.ContinueWith(_ => { }).WaitAsync(TestServer.Patience);
        Assert.Equal(fails ? "its own" : null, service.ExecuteTask.Exception?.InnerException!.Message);
        Assert.Equal((1, 0L), (terms.Reader.Count, (await server.Client.InspectAsync("leader")).HolderCount));
    }

    [Theory]
    [InlineData(0)]
    [InlineData(129)]
    public async Task AnInvalidKeyEndsTheService(int length)
    {
        var service = new Service(this, server.Client, new string('k', length), NullLogger.Instance);
        var wrong = await Assert.ThrowsAsync<TicketingException>(async () =>
        {
            await service.StartAsync(default);
            await service.ExecuteTask!.WaitAsync(TestServer.Patience);
        });
        Assert.Equal(ErrorKind.InvalidArgument, wrong.Kind);
    }

    [Fact]
    public async Task StoppingLetsAnotherInstanceLead()
    {
        string[] settings = [$"Url={TestServer.Shared.Url}", "Defaults:Lease=01:00:00", "Defaults:WaitTimeout=00:00:00"];
        await using var first = await StartAsync(null, settings);
        var ticket = await NextTermAsync();
        await using var second = await StartAsync(null, settings);
        await TestServer.EventuallyAsync("one waits", async () => (await first.Client.InspectAsync("leader")).WaiterCount == 1);
        await first.Host.StopAsync();
        Assert.True((await NextTermAsync()).Token > ticket.Token);
        await second.Host.StopAsync();
        Assert.Empty(first.Lines.Concat(second.Lines).Where(line => line.StartsWith("Error") || line.StartsWith("Critical")));
    }

    [Fact]
    public async Task AStandbyRetriesItsAcquireEveryFiveMinutes()
    {
        var client = DispatchProxy.Create<ITicketingClient, TimesOutTwice>();
        var proxy = (TimesOutTwice)client;
        proxy.Inner = server.Client;
        await using var app = await StartAsync(client);
        await NextTermAsync();
        await app.Host.StopAsync();
        Assert.Equal(Enumerable.Repeat<TimeSpan?>(TimeSpan.FromMinutes(5), 3), proxy.Waits);
        Assert.Empty(app.Lines.Where(line => line.StartsWith("Error")));
    }

    // REQ-SHUT-EXITLAST
    [Theory]
    [InlineData("false", "Warning: the client was closed with 1 unreleased ticket")]
    [InlineData("true", "Warning: The work for leader has not ended")]
    public async Task WorkThatOutlastsTheShutdownKeepsItsKey(string releaseOnClose, string warning)
    {
        var finished = new TaskCompletionSource();
        work = _ => finished.Task;
        await using var other = await TestServer.Shared.ConnectAsync();
        var app = await StartAsync(null, $"Url={TestServer.Shared.Url}", "Defaults:Lease=01:00:00",
                                   $"KeyPrefix={releaseOnClose}/", $"ReleaseOnClose={releaseOnClose}");
        await NextTermAsync();
        await app.Host.StopAsync(new CancellationToken(canceled: true)); // As after the host's ShutdownTimeout.
        await app.DisposeAsync();
        Assert.Null(await other.TryAcquireAsync($"{releaseOnClose}/leader"));
        await app.ExpectLogAsync(warning);
        finished.SetResult();
    }

    [Fact]
    public async Task WorkThatEndsWhileTheClientClosesFreesItsKey()
    {
        var finished = new TaskCompletionSource();
        work = _ => finished.Task;
        await using var other = await TestServer.Shared.ConnectAsync();
        var app = await StartAsync(null, $"Url={TestServer.Shared.Url}", "Defaults:Lease=01:00:00", "KeyPrefix=late/");
        (await NextTermAsync()).Lost.Register(finished.SetResult);
        await app.Host.StopAsync(new CancellationToken(canceled: true));
        await app.DisposeAsync();
        Assert.NotNull(await other.TryAcquireAsync("late/leader"));
    }

    [Fact]
    public async Task WithoutAServerOrWithAWrongSecretItKeepsWaiting()
    {
        await using var alone = await StartAsync(null, $"Url={App.Nowhere}");
        await using var refused = await StartAsync(null, $"Url={TestServer.Shared.Url}", "Secret=wrong");
        await alone.ExpectLogAsync("Warning: ");
        await TestServer.EventuallyAsync("it asks again", () => refused.Lines.Count(line => line.StartsWith("Error: Could")) > 1);
        foreach (var app in new[] { alone, refused })
        {
            Assert.False(app.Get<IHostApplicationLifetime>().ApplicationStopping.IsCancellationRequested);
            await app.Host.StopAsync().WaitAsync(TestServer.Patience);
        }
        Assert.Equal(0, terms.Reader.Count);
    }

    private Task<Ticket> NextTermAsync() => terms.Reader.ReadAsync().AsTask().WaitAsync(TestServer.Patience);

    private async Task<App> StartAsync(ITicketingClient? fake, params string[] settings)
    {
        var app = new App(settings, services =>
        {
            if (fake != null)
                services.AddSingleton(fake);
            services.AddHostedService(provider => ActivatorUtilities.CreateInstance<Service>(
                provider, this, "leader", provider.GetRequiredService<ILogger<Service>>()));
        });
        await app.Host.StartAsync();
        return app;
    }

    private class TimesOutTwice : DispatchProxy
    {
        public ITicketingClient? Inner { get; set; }

        public List<TimeSpan?> Waits { get; } = [];

        protected override object? Invoke(MethodInfo? method, object?[]? arguments)
        {
            if (arguments is [_, AcquireOptions options, _])
            {
                Waits.Add(options.WaitForever ? null : options.WaitTimeout);
                if (Waits.Count <= 2)
                    return Task.FromException<Ticket>(new TicketingException(ErrorKind.Timeout, "the turn is over"));
            }
            return method!.Invoke(Inner, arguments);
        }
    }

    private sealed class Service(LeaderServiceTests test, ITicketingClient client, string key, ILogger logger)
        : LeaderService(client, key, logger)
    {
        protected override TimeSpan RetryDelay => TestServer.Unit;

        protected override Task LeadAsync(Ticket ticket, CancellationToken cancellationToken)
        {
            test.terms.Writer.TryWrite(ticket);
            return test.work(cancellationToken);
        }
    }
}
