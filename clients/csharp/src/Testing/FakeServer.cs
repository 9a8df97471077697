using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text;
using Ticketing.Core;
using Ticketing.Driver;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Testing
{
    /// <summary>An in-memory server with a single client. Use it to test code that depends on <see
    /// cref="ITicketingClient"/>.</summary>
    /// <remarks>As with a real server, leases expire, limits apply, and requests wait for a key in order of
    /// arrival.</remarks>
    public sealed class FakeServer
    {
        private readonly ClientDriver driver;

        /// <summary>The tickets, by token.</summary>
        private readonly SortedDictionary<ulong, Grant> grants = new SortedDictionary<ulong, Grant>();

        /// <summary>A timer that fires when the next lease expires, so that the freed key can be granted to a
        /// waiter.</summary>
        private readonly Alarm nextEnd = new Alarm();

        /// <summary>Tokens are as large as real ones, so that a test fails if it stores one in a narrow type.</summary>
        private ulong lastToken = 1_800_000_000_000_000_000;

        /// <summary>Creates a fake server with no tickets.</summary>
        public FakeServer()
        {
            var settings = new Settings { Label = Label.FromName("fake", Configuration.Version) };
            driver = new ClientDriver(settings, new Transport(null, Array.Empty<byte>), new Logger((level, text) => { }), null);
            driver.Do((core, nowNs) => core.Link.PretendReady());
            driver.FakeServer = AnswerAll;
            Client = new TicketingClient(driver);
        }

        /// <summary>The client connected to this fake server. Dispose of it as you would any other
        /// client.</summary>
        public TicketingClient Client { get; }

        /// <summary>Simulates the loss of a ticket, as if an operator had released it.</summary>
        public void Lose(Ticket ticket)
        {
            driver.Do((core, nowNs) =>
            {
                grants.Remove(ticket.Token);
                core.Answer(new Reply { Op = ReplyDropped, Token = ticket.Token, Code = DropOperator }, nowNs);
            });
            driver.Losses.WaitUntilCancelled();
        }

        /// <summary>Replies to every pending request that can be answered now.</summary>
        private void AnswerAll(ClientCore core, long nowNs)
        {
            foreach (var token in grants.Where(one => one.Value.EndsNs <= nowNs).Select(one => one.Key).ToArray())
                grants.Remove(token);
            for (var isBusy = true; isBusy;)
            {
                core.WriteOutput(Stream.Null, nowNs);
                isBusy = false;
                var waiters = new List<Request>();
                foreach (var request in core.Requests.InOrder().Where(request => request.SendCount > 0))
                {
                    var reply = Answer(request, waiters, nowNs);
                    if (reply == null)
                        continue;
                    reply.Id = request.Id;
                    core.Answer(reply, nowNs);
                    isBusy = true;
                    break; // The reply may have changed the pending requests.
                }
            }
            core.Deadlines.Set(nextEnd, grants.Values.Select(grant => grant.EndsNs).DefaultIfEmpty(Deadlines.Never).Min());
        }

        /// <summary>Returns the reply to a request, or null if the request has to keep waiting. It then
        /// joins the waiters, which are ahead of all later requests.</summary>
        private Reply? Answer(Request request, List<Request> waiters, long nowNs)
        {
            switch (request.Op)
            {
                case OpAcquire:
                case OpAcquireSet:
                case OpAcquireLimited:
                    return Acquire(request, waiters, nowNs);
                case OpInspect:
                    return Inspect(request.Keys[0], waiters, nowNs);
                case OpRelease:
                    return new Reply { Op = grants.Remove(request.Ticket!.Token) ? ReplyReleased : ReplyNotHeld };
                case OpExtend:
                    return Extend(request, nowNs);
                case OpCancel:
                    return new Reply { Op = ReplyCancelled };
                default:
                    return new Reply { Op = ReplyPing };
            }
        }

        private Reply? Acquire(Request request, List<Request> waiters, long nowNs)
        {
            if (request.IsSettled)
                return null; // Its cancel is on the way.
            if (request.Keys.Any(key => waiters.Any(waiter => waiter.Keys.Contains(key)) || !HasRoom(key, request.Limit)))
            {
                if (request.WaitMs == WaitMsTry || nowNs >= request.TimeoutAtNs)
                    return new Reply { Op = ReplyTimedOut };
                waiters.Add(request);
                return null;
            }
            grants[++lastToken] = new Grant(request.Keys, request.Limit) { EndsNs = nowNs + request.LeaseMs * Time.NsPerMs };
            var waitedMs = (uint)Math.Min(uint.MaxValue, (nowNs - request.QueuedNs) / Time.NsPerMs);
            return new Reply { Op = ReplyGranted, Token = lastToken, Ms = waitedMs };
        }

        private Reply Extend(Request request, long nowNs)
        {
            var token = request.Ticket?.Token ?? request.Token;
            if (!grants.TryGetValue(token, out var grant))
                return new Reply { Op = ReplyNotHeld };
            grant.EndsNs = Math.Max(grant.EndsNs, nowNs + request.LeaseMs * Time.NsPerMs);
            return new Reply { Op = ReplyExtended, Ms = request.LeaseMs };
        }

        private Reply Inspect(LockKey key, List<Request> waiters, long nowNs)
        {
            var label = Encoding.UTF8.GetString(driver.Settings.Label);
            var all = grants.Where(one => one.Value.Keys.Contains(key)).ToArray();
            var oldest = all.Take(InspectHoldersMax).Select(one =>
                new Holder(one.Key, one.Value.Limit, (uint)((one.Value.EndsNs - nowNs) / Time.NsPerMs), label));
            var inspection = new Inspection(oldest.ToArray(), all.Length, waiters.Count(waiter => waiter.Keys.Contains(key)), 0);
            return new Reply { Op = ReplyHolders, Inspection = inspection };
        }

        /// <summary>Returns whether one more holder would exceed neither its own limit nor any holder's.</summary>
        private bool HasRoom(LockKey key, ushort limit)
        {
            var limits = grants.Values.Where(grant => grant.Keys.Contains(key)).Select(grant => grant.Limit).ToArray();
            return limits.Append(limit).All(one => one == HolderLimitShared || limits.Length < one);
        }

        private sealed class Grant
        {
            internal Grant(IReadOnlyList<LockKey> keys, ushort limit)
            {
                Keys = keys;
                Limit = limit;
            }

            internal IReadOnlyList<LockKey> Keys { get; }
            internal ushort Limit { get; }
            internal long EndsNs { get; set; }
        }
    }
}
