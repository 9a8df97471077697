using System.Diagnostics;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Ticketing;
using Ticketing.AspNetCore;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Registers Ticketing with an application's services.</summary>
public static class TicketingServiceCollectionExtensions
{
    /// <summary>Adds a singleton <see cref="ITicketingClient"/> and the health check <c>ticketing</c>.</summary>
    /// <remarks>
    /// The settings come from the configuration section <c>Ticketing</c>, and are validated when the application
    /// starts. The client connects on first use. If an <see cref="ITicketingClient"/> is already registered, such as a
    /// fake one, it is kept.
    /// </remarks>
    /// <param name="services">The application's services.</param>
    /// <param name="configure">Changes the settings after the configuration has been read.</param>
    public static IServiceCollection AddTicketing(this IServiceCollection services, Action<TicketingOptions>? configure = null)
    {
        if (!services.Any(service => service.ServiceType == typeof(Telemetry)))
        {
            services.AddLogging().AddMetrics().AddSingleton<Telemetry>();
            services.AddOptions<TicketingOptions>()
                .Configure<IServiceProvider>((options, provider) => Settings.Bind(provider.GetService<IConfiguration>(), options))
                .ValidateOnStart();
            services.AddSingleton<IValidateOptions<TicketingOptions>, Settings>();
            services.TryAddSingleton(CreateClient);
            services.AddHealthChecks().AddCheck<TicketingHealthCheck>("ticketing", tags: ["ready"]);
        }
        return configure == null ? services : services.Configure(configure);
    }

    private static ITicketingClient CreateClient(IServiceProvider provider)
    {
        var options = provider.GetRequiredService<IOptions<TicketingOptions>>().Value;
        var logger = provider.GetRequiredService<ILogger<TicketingClient>>();
        var telemetry = provider.GetRequiredService<Telemetry>();
        options.Client.Log ??= (level, text) => logger.Log(LevelOf(level), "{Message}", text);
        options.Client.OnEvent = telemetry.Record + options.Client.OnEvent;
        return new HostedClient(new TicketingClient(options.Url, options.Client), telemetry);
    }

    private static LogLevel LevelOf(TraceLevel level) => level switch
    {
        TraceLevel.Error => LogLevel.Error,
        TraceLevel.Warning => LogLevel.Warning,
        TraceLevel.Info => LogLevel.Information,
        _ => LogLevel.Debug,
    };
}
