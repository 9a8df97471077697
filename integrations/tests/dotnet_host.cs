// Ordinary programs on the .NET host, for test_dotnet_host.py. The setting `program` selects one.
using System.Text.Json;
using Ticketing;
using Ticketing.AspNetCore;

var builder = WebApplication.CreateBuilder(args);
var program = builder.Configuration["program"];
var usesLost = builder.Configuration.GetValue<bool>("usesLost");
builder.Services.AddTicketing();
if (program == "worker")
    builder.Services.AddHostedService<Worker>();
foreach (var number in Enumerable.Range(0, 5))
{
    builder.Services.AddKeyedScoped<Ticket>(
        number, (services, _) => services.GetRequiredService<ITicketingClient>().AcquireAsync($"five/{number}").Result);
}
var app = builder.Build();
var client = app.Services.GetRequiredService<ITicketingClient>();

app.MapPost("/services", (HttpContext context) =>
    WorkAsync([.. Enumerable.Range(0, 5).Select(number => context.RequestServices.GetRequiredKeyedService<Ticket>(number))]));
app.MapPost("/registered", async (HttpContext context) =>
{
    var tickets = await Task.WhenAll(Enumerable.Range(0, 5).Select(number => client.AcquireAsync($"five/{number}")));
    foreach (var ticket in tickets)
        context.Response.RegisterForDisposeAsync(ticket);
    await WorkAsync(tickets);
});

switch (program)
{
    case "block":
        await using (await client.AcquireAsync("block"))
            app.Run();
        break;
    case "waiting-block":
        await using (await client.AcquireAsync("block"))
        {
            await app.StartAsync();
            await app.WaitForShutdownAsync();
        }
        break;
    case "logged-ticket":
        await using (var ticket = await client.AcquireAsync("logged"))
        {
            Console.WriteLine($"holding {Destructure(ticket)}");
            await WaitForLossAsync(ticket);
        }
        break;
    case "logged-options":
        await LogAndCopyOptionsAsync();
        break;
    default:
        app.Run();
        break;
}

async Task WorkAsync(Ticket[] tickets)
{
    Console.WriteLine("holding five");
    if (!usesLost)
    {
        await WaitForLossAsync(tickets[2]);
        return;
    }
    using var any = CancellationTokenSource.CreateLinkedTokenSource([.. tickets.Select(ticket => ticket.Lost)]);
    await Task.Delay(Timeout.Infinite, any.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
}

// Remaining is the only sign of a loss that doesn't count as its report.
static async Task WaitForLossAsync(Ticket ticket)
{
    while (ticket.Remaining > TimeSpan.Zero)
        await Task.Delay(20);
}

async Task LogAndCopyOptionsAsync()
{
    var options = new TicketingOptions { Url = builder.Configuration["wrongUrl"] };
    builder.Configuration.GetSection("Ticketing").Bind(options.Client);
    var copy = new ClientOptions { Secret = options.Client.Secret, SecretBytes = options.Client.SecretBytes };
    Console.WriteLine(JsonSerializer.Serialize(options));
    Console.WriteLine($"options: {Destructure(options)}");

    await using var second = await TicketingClient.ConnectAsync(options: copy);
    await client.PingAsync();
    Console.WriteLine("both clients are connected");
}

// Prints every public property, like Serilog's {@Value}. Serilog itself would make the build need NuGet.
static string Destructure(object? value) => value switch
{
    byte[] bytes => Convert.ToHexString(bytes),
    Ticket or TicketingOptions or ClientOptions =>
        string.Join(", ", value.GetType().GetProperties().Select(one => $"{one.Name}: {Destructure(one.GetValue(value))}")),
    _ => $"{value}",
};

class Worker(ITicketingClient client) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        for (var turn = 1; !stoppingToken.IsCancellationRequested; turn++)
        {
            await using var ticket = await client.AcquireAsync("worker", stoppingToken);
            using var either = CancellationTokenSource.CreateLinkedTokenSource(stoppingToken, ticket.Lost);
            try
            {
                Console.WriteLine($"turn {turn}");
                await Task.Delay(Timeout.Infinite, either.Token);
            }
            catch (OperationCanceledException)
            {
                Console.WriteLine("cancelled");
            }
        }
    }
}
