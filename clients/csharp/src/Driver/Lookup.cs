using System;
using System.Threading;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>Resolves a host name on a background thread of its own, and reports to the core exactly once.</summary>
    /// <remarks>Only .NET's asynchronous look-ups can be cancelled, and they need the thread pool. So a closed client
    /// leaves its look-ups to end by themselves.</remarks>
    internal sealed class Lookup
    {
        /// <summary>A look-up over TCP may never end, and the core starts no other for its name in the meantime.</summary>
        private const long LimitNs = 60 * Time.NsPerS;

        private readonly ClientDriver driver;
        private readonly string host;
        private string[] addresses = Array.Empty<string>();
        private Exception? problem;
        private bool isReported;
        private long agedAtNs = Clock.NowNs();

        internal Lookup(ClientDriver driver, string host)
        {
            this.driver = driver;
            this.host = host;
        }

        /// <summary>How long the look-up has run, without the client's stalls.</summary>
        internal long AgeNs { get; private set; }

        /// <summary>Starts the thread. If there is none to be had, the look-up fails at once.</summary>
        internal void Start()
        {
            try
            {
                Exit.Watch(driver);
                driver.StartThread("names", Run);
            }
            catch (Exception failure) // A look-up in the background is no reason to give up the client's tickets.
            {
                problem = failure;
                Report();
            }
        }

        /// <summary>Reports a failure at the time limit. A stall doesn't count, because the answer may be
        /// waiting.</summary>
        internal void OnTime(ClientCore core, long nowNs)
        {
            if (nowNs <= agedAtNs)
                return;
            AgeNs += Math.Min(nowNs - agedAtNs, ClientDriver.LongestSleepNs);
            agedAtNs = nowNs;
            if (AgeNs < LimitNs)
                return;
            var failure = new Failure(ErrorKind.Connection, $"the look-up of \"{host}\" did not end within {Time.Show(LimitNs)}");
            MarkReported();
            core.NotResolved(host, failure, nowNs);
        }

        private void Run()
        {
            try
            {
                addresses = driver.Transport.Resolve(host);
            }
            catch (Exception failure)
            {
                problem = failure;
            }
            Report();
        }

        private void Report()
        {
            while (!isReported) // Without a report, the name would never be looked up again.
            {
                try
                {
                    driver.Do(TellCore);
                }
                catch (Exception failure) when (ClientDriver.IsShortage(failure))
                {
                    Thread.Sleep(ClientDriver.ShortagePauseMs);
                }
            }
        }

        private void TellCore(ClientCore core, long nowNs)
        {
            if (isReported) // The time limit has passed.
                return;
            var failure = problem == null ? null
                : new Failure(ErrorKind.Connection, Transport.DescribeError(problem, new Endpoint(host, 0)), problem);
            MarkReported();
            if (failure == null)
                core.Resolved(host, addresses, nowNs);
            else
                core.NotResolved(host, failure, nowNs);
        }

        private void MarkReported()
        {
            isReported = true;
            driver.Lookups.Remove(this);
        }
    }
}
