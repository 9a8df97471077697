using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Globalization;
using System.Linq;
using System.Threading.Tasks;

namespace Ticketing.Bench
{
    /// <summary>Benchmarks the C# client. See ../README.md for the arguments and output format.</summary>
    internal static class Program
    {
        private static readonly AcquireOptions Options = new AcquireOptions { Lease = TimeSpan.FromMinutes(1) };

        private static async Task Main(string[] arguments)
        {
            var rounds = int.Parse(arguments[2], CultureInfo.InvariantCulture);
            var seconds = double.Parse(arguments[3], CultureInfo.InvariantCulture);
            var callers = int.Parse(arguments[4], CultureInfo.InvariantCulture);
            var work = double.Parse(arguments[6], CultureInfo.InvariantCulture);
            await using var client = await TicketingClient.ConnectAsync(arguments[0]);
            for (var round = 0; round <= rounds; round++)
            {
                // Round 0 is a warm-up. It has no work, so that it makes enough calls.
                var line = await MeasureAsync(client, callers, seconds, round > 0 ? work : 0);
                if (round > 0)
                    Console.WriteLine(line);
            }
        }

        private static void Work(Stopwatch clock, double seconds)
        {
            if (seconds == 0)
                return;
            var until = clock.Elapsed.TotalSeconds + seconds;
            while (clock.Elapsed.TotalSeconds < until)
            {
            }
        }

        private static async Task<string> MeasureAsync(TicketingClient client, int callers, double seconds, double work)
        {
            var process = Process.GetCurrentProcess();
            var cpu = process.TotalProcessorTime;
            var clock = Stopwatch.StartNew();
            var lists = await Task.WhenAll(Enumerable.Range(0, callers).Select(async number =>
            {
                var own = new List<double>();
                var began = clock.Elapsed.TotalSeconds;
                do
                {
                    Work(clock, work);
                    var ticket = await client.AcquireAsync($"orders/{number}", Options);
                    Work(clock, work);
                    await ticket.ReleaseAsync();
                    var ended = clock.Elapsed.TotalSeconds;
                    own.Add((ended - began) * 1e6);
                    began = ended;
                }
                while (began < seconds);
                return own;
            }));
            var pairs = lists.Sum(own => own.Count);
            var perSecond = pairs / clock.Elapsed.TotalSeconds;
            process.Refresh();
            var cpuUs = (process.TotalProcessorTime - cpu).TotalMilliseconds * 1000 / pairs;
            var times = lists.SelectMany(own => own).OrderBy(time => time).ToArray();
            return FormattableString.Invariant(
                $"ticketing {perSecond:F0} {cpuUs:F2} {times[pairs / 2]:F1} {times[pairs * 99L / 100]:F1}");
        }
    }
}
