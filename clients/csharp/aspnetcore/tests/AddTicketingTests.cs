using System.Collections.Concurrent;
using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Diagnostics.Metrics;
using System.Reflection;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Options;
using Ticketing.AspNetCore;
using Xunit;

namespace Ticketing.Tests;

/// <summary>Tests the services that AddTicketing registers.</summary>
public class AddTicketingTests
{
    [Fact]
    public async Task SettingsComeFromTheConfigurationAndThenFromCode()
    {
        var fingerprint = new string('a', 64);
        await using var app = new App(
            [
                "url= ticketing://one ",
                "Secret=",
                "KeyPrefix=é/",
                "Name=file",
                "Defaults:Lease=00:00:05",
                "Tls:CaFile=",
                $"Fingerprint={fingerprint}",
            ],
            services => services.AddTicketing(options => options.Client.Name = "code"));
        var options = app.Get<IOptions<TicketingOptions>>().Value;
        Assert.Equal(" ticketing://one ", options.Url);
        Assert.Equal((null, "é/", "code"), (options.Client.Secret, options.Client.KeyPrefix, options.Client.Name));
        Assert.Equal(TimeSpan.FromSeconds(5), options.Client.Defaults!.Lease);
        Assert.Equal(Convert.FromHexString(fingerprint), options.Client.Fingerprint!);
        Assert.Equal(1, app.Get<IOptions<HealthCheckServiceOptions>>().Value.Registrations.Count);
    }

    [Fact]
    public void EveryBoundTypeIsKeptFromTrimming()
    {
        static IEnumerable<Type> Bound(Type type) => type.GetProperties().Select(property => property.PropertyType)
            .Where(one => one.IsClass && one.Assembly == type.Assembly).SelectMany(Bound).Append(type);
        const DynamicallyAccessedMemberTypes needed =
            DynamicallyAccessedMemberTypes.PublicProperties | DynamicallyAccessedMemberTypes.PublicParameterlessConstructor;
        var kept = typeof(TicketingOptions).Assembly.GetType("Ticketing.AspNetCore.Settings")!
            .GetMethod("Bind", BindingFlags.Static | BindingFlags.NonPublic)!
            .GetCustomAttributes<DynamicDependencyAttribute>().Where(one => one.MemberTypes.HasFlag(needed));
        Assert.Empty(Bound(typeof(ClientOptions)).Except(kept.Select(one => one.Type)));
    }

    [Theory]
    [InlineData("Url=redis://:hunter2@host", "URL")]
    [InlineData("Secrte=hunter2", "Secrte")]
    [InlineData("Defaults:Leese=00:00:05", "Leese")]
    [InlineData("Defaults:Lease=30", "such as 00:00:30")]
    [InlineData("ReplyTimeout=10s", "such as 00:00:30")]
    [InlineData("Defaults:Limit=3", "Defaults can't have Limit")]
    [InlineData("ReleaseOnClose=maybe", "ReleaseOnClose")]
    [InlineData("ConnectFor=00:00:05", "first use")]
    [InlineData("Tls:ServerName=one", "ticketings://")]
    [InlineData("Tls=true", "Tls")]
    [InlineData("Defaults=00:00:05", "Defaults")]
    [InlineData("KeyPrefix:0=billing/", "KeyPrefix")]
    [InlineData("Url:0=ticketing://one", "Url")]
    [InlineData("Defaults:Lease:Seconds=5", "Lease")]
    [InlineData("Tls:Authorities=ca.pem", "Authorities")]
    [InlineData("Tls:ClientCertificate=client.pem", "ClientCertificate")]
    [InlineData("SecretBytes=hunter2!", "SecretBytes")]
    [InlineData("Url=ticketing://me:hunter2@host", "user or password")]
    [InlineData("Url=ticketing://host?secret=hunter2", "query")]
    [InlineData("KeyPrefix=\"live/\"", "KeyPrefix must not be in quotes (got \"live/\")")]
    [InlineData("keyprefix='live/'", "KeyPrefix must not be in quotes (got 'live/')")]
    [InlineData("KeyPrefix=“live/”", "KeyPrefix must not be in quotes (got “live/”)")]
    [InlineData("KeyPrefix=live/ ", "KeyPrefix must not begin or end with white space (got \"live/ \")")]
    [InlineData("KeyPrefix= live/", "white space (got \" live/\")")]
    [InlineData("KeyPrefix=live/\r", "white space (got \"live/\\x0d\")")]
    [InlineData("KeyPrefix= ", "white space (got \" \")")]
    public async Task WrongSettingsStopTheStart(string setting, string hint)
    {
        await using var app = new App([setting]);
        var wrong = await Assert.ThrowsAsync<OptionsValidationException>(() => app.Host.StartAsync());
        Assert.Contains(hint, wrong.Message);
        Assert.DoesNotContain("hunter2", wrong.ToString());
    }

    [Theory]
    [InlineData("Bob's team/", false)]
    [InlineData("\"live\"/", false)]
    [InlineData("\"live/\"", true)]
    [InlineData(" live/ ", true)]
    public async Task OtherPrefixesAreUsedAsTheyAre(string prefix, bool isInCode)
    {
        await using var app = new App([$"Url={TestServer.Shared.Url}", $"KeyPrefix={(isInCode ? "" : prefix)}"],
                                      services => services.AddTicketing(options => options.Client.KeyPrefix ??= prefix));
        await using var ticket = await app.Client.AcquireAsync("k");
        await using var other = await TestServer.Shared.ConnectAsync();
        Assert.Equal(1, (await other.InspectAsync($"{prefix}k")).HolderCount);
    }

    [Theory]
    [InlineData("ticketing://me:hunter2@host", "ticketing://***@***")]
    [InlineData("me:hunter2@host", "***@***")]
    [InlineData("ticketing://host?secret=hunter2", "ticketing://***?***")]
    [InlineData("ticketing+unix:///run/lock#hunter2", "ticketing+unix://***#***")]
    [InlineData("ticketing+unix:///run/user@1000/lock", "ticketing+unix:///run/user@1000/lock")]
    [InlineData("ticketings://one:1,[::1]:2", "ticketings://one:1,[::1]:2")]
    public void TheUrlKeepsNoPassword(string url, string kept) => Assert.Equal(kept, new TicketingOptions { Url = url }.Url);

    [Fact]
    public async Task WithoutAServerTheAppStartsAndNoKeyCountsAsHeld()
    {
        await using var app = new App([$"Url={App.Nowhere}", $"ReplyTimeout={TestServer.Unit}"]);
        await app.Host.StartAsync();
        await ExpectUnavailableAsync(app.Client, "no answer");
        var health = (await app.Get<HealthCheckService>().CheckHealthAsync()).Entries["ticketing"];
        Assert.Equal(HealthStatus.Unhealthy, health.Status);
        Assert.Contains("no answer", health.Description);
        await app.ExpectLogAsync("Warning: ");
        await app.Host.StopAsync();
    }

    [Fact]
    public async Task PausedGrantsDoNotCountAsHeld()
    {
        using var server = new TestServer("--restart-grace", "1h");
        await using var app = new App([$"Url={server.Url}"]);
        await ExpectUnavailableAsync(app.Client, "paused");
        var health = (await app.Get<HealthCheckService>().CheckHealthAsync()).Entries["ticketing"];
        Assert.Equal(HealthStatus.Unhealthy, health.Status);
        Assert.Contains("paused", health.Description);
    }

    // REQ-URL-PREFIXVARIABLE
    [Theory]
    [InlineData("KeyPrefix=production/", 1)]
    [InlineData("KeyPrefix=", 0)]
    public async Task ThePrefixVariableIsWarnedOfOnceUnlessThePrefixIsEmpty(string setting, int warnings)
    {
        var lines = new ConcurrentQueue<string>();
        await using var app = new App([$"Url={App.Nowhere}", setting], services =>
            services.AddTicketing(options => options.Client.Log = (level, text) => lines.Enqueue(text)));
        Environment.SetEnvironmentVariable("TICKETING_KEY_PREFIX", "staging/");
        try
        {
            await app.Host.StartAsync();
            await app.Client.DisposeAsync();
        }
        finally
        {
            TestServer.ClearVariables();
        }
        Assert.Equal(warnings, lines.Count(line => line.Contains("TICKETING_KEY_PREFIX")));
    }

    // REQ-URL-PREFIXVARIABLE
    [Fact]
    public async Task ThePrefixVariableWithoutAPrefixStopsTheStart()
    {
        await using var app = new App([$"Url={App.Nowhere}"]);
        Environment.SetEnvironmentVariable("TICKETING_KEY_PREFIX", "staging/");
        try
        {
            var wrong = await Assert.ThrowsAsync<OptionsValidationException>(() => app.Host.StartAsync());
            Assert.Contains("TICKETING_KEY_PREFIX", wrong.Message);
        }
        finally
        {
            TestServer.ClearVariables();
        }
    }

    // REQ-SHUT-EXITLAST
    [Theory]
    [InlineData("", 1)]
    [InlineData("true", 0)]
    public async Task AShutdownKeepsTheKeysOfRunningWork(string releaseOnClose, int holders)
    {
        using var server = new TestServer();
        var app = new App([$"Url={server.Url}", "Defaults:Lease=01:00:00", $"ReleaseOnClose={releaseOnClose}"]);
        await app.Host.StartAsync();
        var running = await app.Client.AcquireAsync("running");
        var finished = await app.Client.AcquireAsync("finished");
        await app.Host.StopAsync();
        _ = finished.ReleaseAsync();
        await app.DisposeAsync();
        Assert.Equal((holders, 0), await server.CountsAsync());
        Assert.True(running.Lost.IsCancellationRequested);
    }

    // REQ-HOST-DEATH
    [Fact]
    public async Task APermanentlyStoppedClientAsksForARestart()
    {
        var stopped = DispatchProxy.Create<ITicketingClient, StoppedClient>();
        await using var app = new App([], services => services.AddSingleton(stopped));
        var health = (await app.Get<HealthCheckService>().CheckHealthAsync()).Entries["ticketing"];
        Assert.Equal(HealthStatus.Unhealthy, health.Status);
        Assert.Contains("restart the process", health.Description);
    }

    public class StoppedClient : DispatchProxy
    {
        protected override object? Invoke(MethodInfo? method, object?[]? arguments) =>
            throw new TicketingException(ErrorKind.Closed, "the client stopped", new InvalidOperationException());
    }

    [Fact]
    public async Task AServerThatRefusesAnInspectionIsUnhealthy()
    {
        var refusing = DispatchProxy.Create<ITicketingClient, RefusingClient>();
        await using var app = new App([], services => services.AddSingleton(refusing));
        var health = (await app.Get<HealthCheckService>().CheckHealthAsync()).Entries["ticketing"];
        Assert.Equal((HealthStatus.Unhealthy, "upgrade_pending"), (health.Status, health.Description));
    }

    public class RefusingClient : DispatchProxy
    {
        protected override object? Invoke(MethodInfo? method, object?[]? arguments) =>
            method?.Name == nameof(ITicketingClient.PingAsync)
                ? Task.CompletedTask
                : throw new TicketingException(ErrorKind.InvalidArgument, "upgrade_pending");
    }

    [Fact]
    public async Task TheHealthCheckFitsBehindTheLongestPrefix()
    {
        var prefix = $"KeyPrefix={new string('p', 127)}";
        await using var app = new App([$"Url={TestServer.Shared.Url}", prefix]);
        Assert.Equal(HealthStatus.Healthy, (await app.Get<HealthCheckService>().CheckHealthAsync()).Status);

        using var server = new TestServer("--restart-grace", "1h");
        await using var paused = new App([$"Url={server.Url}", prefix]);
        Assert.Equal(HealthStatus.Unhealthy, (await paused.Get<HealthCheckService>().CheckHealthAsync()).Status);
    }

    [Fact]
    public async Task WithoutAServerATimedWaitDoesNotLastForTheReplyTimeout()
    {
        await using var app = new App([$"Url={App.Nowhere}", "ReplyTimeout=01:00:00"]);
        var problem = await Assert.ThrowsAsync<TicketingException>(() =>
            app.Client.TryAcquireAsync("k", TestServer.Unit).WaitAsync(TestServer.Patience));
        Assert.Equal(ErrorKind.Connection, problem.Kind);
    }

    [Fact]
    public async Task AHeldKeyIsReportedAsHeld()
    {
        await using var app = new App([$"Url={TestServer.Shared.Url}"]);
        var pair = new AcquireOptions { Limit = 2 };
        await using var first = await app.Client.AcquireAsync("held", pair);
        await using var second = await app.Client.AcquireAsync("held", pair);
        Assert.Null(await app.Client.TryAcquireAsync("held", pair));
        Assert.Null(await app.Client.TryAcquireAsync("held", TestServer.Unit));
        Assert.Null(await app.Client.TryAcquireSetAsync(new[] { "free", "held" }));
        var brief = new AcquireOptions { WaitTimeout = TestServer.Unit };
        Assert.Equal(ErrorKind.Timeout,
                     (await Assert.ThrowsAsync<TicketingException>(() => app.Client.AcquireAsync("held", brief))).Kind);
        Assert.Equal(HealthStatus.Healthy, (await app.Get<HealthCheckService>().CheckHealthAsync()).Status);
    }

    [Fact]
    public async Task AHeldKeyIsReportedAsHeldIfTheWaitEndsWhileConnecting()
    {
        await using var holder = await TestServer.Shared.ConnectAsync();
        await using var ticket = await holder.AcquireAsync("held-before");
        await using var app = new App([$"Url={TestServer.Shared.Url}"]);
        Assert.Null(await app.Client.TryAcquireAsync("held-before", TimeSpan.FromMilliseconds(1)));
    }

    [Fact]
    public async Task CallsAreMeasuredAndTraced()
    {
        var seen = new ConcurrentQueue<string>();
        await using var app = new App([$"Url={TestServer.Shared.Url}"], services =>
            services.AddTicketing(options => options.Client.OnEvent = what => seen.Enqueue($"own {what.Kind}")));
        using var meters = new MeterListener { InstrumentPublished = (one, listener) => listener.EnableMeasurementEvents(one) };
        void Measured<T>(Instrument one, T value, ReadOnlySpan<KeyValuePair<string, object?>> tags, object? state) =>
            seen.Enqueue($"{one.Meter.Name} {one.Name} {string.Concat(tags.ToArray())}");
        meters.SetMeasurementEventCallback<double>(Measured);
        meters.SetMeasurementEventCallback<long>(Measured);
        meters.Start();
        using var traces = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "Ticketing",
            Sample = (ref ActivityCreationOptions<ActivityContext> _) => ActivitySamplingResult.AllData,
            ActivityStopped = one => seen.Enqueue($"{one.OperationName} {one.Status} {string.Concat(one.TagObjects)}"),
        };
        ActivitySource.AddActivityListener(traces);

        var ticket = await app.Client.AcquireAsync("traced");
        await Assert.ThrowsAsync<TicketingException>(() =>
            app.Client.AcquireAsync("traced", new AcquireOptions { WaitTimeout = TestServer.Unit }));
        await ticket.ReleaseAsync();
        await app.Client.AcquireAsync("traced");
        await app.Client.DisposeAsync();
        string[] expected =
        [
            $"ticketing.acquire Unset [ticketing.key, traced][ticketing.acquired, True][ticketing.token, {ticket.Token}]",
            "ticketing.acquire Error [ticketing.key, traced][error.type, timeout]",
            "Ticketing ticketing.client.wait.duration [result, granted]",
            "Ticketing ticketing.client.wait.duration [result, timed_out]",
            "Ticketing ticketing.client.hold.duration ",
            "Ticketing ticketing.client.losses [reason, closed]",
            "own Granted",
        ];
        foreach (var line in expected)
            await TestServer.EventuallyAsync(line, () => seen.Contains(line));
    }

#if NET9_0_OR_GREATER
    [Fact]
    public async Task TheHistogramsAdviseBucketsForSeconds()
    {
        await using var app = new App([$"Url={App.Nowhere}"]);
        Assert.NotNull(app.Client);
        var instruments = new List<Instrument>();
        using var meters = new MeterListener { InstrumentPublished = (one, listener) => instruments.Add(one) };
        meters.Start();
        var histograms = instruments.OfType<Histogram<double>>().Where(one => one.Meter.Scope == app.Get<IMeterFactory>());
        Assert.Equal(2, histograms.Count(one => one.Advice?.HistogramBucketBoundaries is [<= 0.001, .., >= 60]));
    }
#endif

    private static async Task ExpectUnavailableAsync(ITicketingClient client, string why)
    {
        var brief = new AcquireOptions { WaitTimeout = TestServer.Unit };
        Func<Task>[] calls =
        [
            () => client.TryAcquireAsync("k"),
            () => client.TryAcquireAsync("k", TestServer.Unit),
            () => client.TryAcquireSetAsync(new[] { "a", "b" }, TestServer.Unit),
            () => client.WithTicketAsync("k", (ticket, token) => throw new InvalidOperationException("it ran"), brief),
        ];
        foreach (var call in calls)
        {
            var problem = await Assert.ThrowsAsync<TicketingException>(call);
            Assert.Equal(ErrorKind.Connection, problem.Kind);
            Assert.Contains(why, problem.Message);
        }
    }
}
