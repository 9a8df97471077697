using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text;
using Ticketing.Core;
using Ticketing.Wire;

namespace Ticketing.Tests
{
    /// <summary>Runs a core with a scripted server and a clock that the test controls.</summary>
    internal sealed class Rig
    {
        internal const long Ms = Time.NsPerMs;

        private static readonly byte[] Secret = Encoding.ASCII.GetBytes("s3cret");

        /// <summary>Creates a client that is connected.</summary>
        internal Rig() : this("192.0.2.1") => Connect();

        /// <summary>Creates a client that has begun to connect to the hosts, which are separated by commas.</summary>
        internal Rig(string hosts, long connectForMs = 0, bool hasRandomId = false) : this(new Settings
        {
            Endpoints = hosts.Split(',').Select(host => new Endpoint(host, 1)).ToArray(),
            ClientId = 1,
            HasRandomId = hasRandomId,
            Seed = new byte[16],
            Label = Label.Explicit("test é"),
            Secret = Secret,
            IsObserved = true,
            ReleaseOnClose = true,
            ConnectForNs = connectForMs * Ms,
        }, isLazy: false)
        {
        }

        /// <summary>Creates a client with these settings. A lazy one connects on first use.</summary>
        internal Rig(Settings settings, bool isLazy)
        {
            Core = new ClientCore(settings);
            if (!isLazy)
                Core.Open(Opened, NowNs);
            Run();
        }

        internal ClientCore Core { get; }
        internal Call Opened { get; } = new Call();
        internal long NowNs { get; private set; } = 1_000_000 * Ms;
        internal Dictionary<string, object> Hello { get; private set; } = new Dictionary<string, object>();
        internal List<Effect> Effects { get; } = new List<Effect>();

        /// <summary>The nonce of the server's next greetings.</summary>
        internal byte[] Nonce { get; set; } = new byte[16];

        /// <summary>Performs and records the actions that the core has requested.</summary>
        internal void Run()
        {
            foreach (var effect in Core.TakeEffects())
            {
                Effects.Add(effect);
                if (effect is Settled settled)
                    settled.Call.Settle(settled.Ticket, settled.Failure);
            }
        }

        /// <summary>Advances the clock, handling each deadline along the way.</summary>
        internal void Pass(long ms)
        {
            var endNs = NowNs + ms * Ms;
            while (Core.Deadlines.NextNs <= endNs)
            {
                NowNs = Math.Max(NowNs, Core.Deadlines.NextNs);
                Core.OnTime(NowNs);
                Run();
            }
            NowNs = endNs;
        }

        /// <summary>Advances the clock as if the process had been stopped, so that its timer fires late.</summary>
        internal void Freeze(long ms)
        {
            NowNs += ms * Ms;
            Pass(0);
        }

        /// <summary>Stops the client as the driver sees it: the timer is due within a second, and comes late.</summary>
        internal void Stall(long ms, long? lateMs = null)
        {
            var armedNs = Math.Min(Core.Deadlines.NextNs, NowNs + 1000 * Ms);
            NowNs += ms * Ms;
            Core.Stalled(lateMs * Ms ?? NowNs - armedNs, NowNs);
            Pass(0);
        }

        internal IEnumerable<string> Dialled => Effects.OfType<ConnectTo>().Select(to => to.Address);

        /// <summary>Answers the latest lookup of a name.</summary>
        internal void Resolve(params string[] addresses)
        {
            Core.Resolved(Effects.OfType<Resolve>().Last().Host, addresses, NowNs);
            Run();
        }

        /// <summary>Makes the latest connection attempt reach a server.</summary>
        internal void Connect(byte role = 0, string leader = "", byte version = 5, byte slot = 255, int keepaliveS = 3600)
        {
            Run();
            var to = Effects.OfType<ConnectTo>().Last();
            var mode = (byte)(slot == 255 ? ConstantsGen.ModeStandalone : ConstantsGen.ModeCluster);
            var greeting = Bytes.Join(ConstantsGen.GreetingMagic, new byte[] { 4, version, mode, slot }, Nonce);
            Core.Receive(to.Serial, greeting, NowNs);
            Run();
            Hello = (to.IsScout ? ServerSide.DecodeRequest(Effects.OfType<SendHello>().Last().Frame) : Sent().Single()).Item2;
            var welcome = new Reply { Code = role, KeepaliveS = (ushort)keepaliveS, Fingerprint = new byte[32] };
            welcome.Tail = Encoding.ASCII.GetBytes(leader);
            var proof = Proof.Of(Core.Settings.Secret, greeting, (byte[])Hello["client_nonce"], welcome);
            ReplyOn(to.Serial, "welcome", ("role", (int)role), ("keepalive_s", keepaliveS), ("fingerprint", new byte[32]),
                    ("proof", proof), ("leader", welcome.Tail));
        }

        /// <summary>Simulates a broken connection.</summary>
        internal void Lose()
        {
            Core.Disconnected(Core.Link.Serial, new Failure(ErrorKind.Connection, "reset by peer"), NowNs);
            Run();
        }

        /// <summary>Delivers a server frame to the core.</summary>
        internal void Reply(string name, params (string Name, object Value)[] values) => ReplyOn(Core.Link.Serial, name, values);

        private void ReplyOn(ulong serial, string name, params (string Name, object Value)[] values)
        {
            var fields = values.ToDictionary(one => one.Name, one => one.Value is int number ? (ulong)number : one.Value);
            Core.Receive(serial, ServerSide.EncodeReply(name, fields), NowNs);
            Run();
        }

        /// <summary>Drains the core's pending output and returns the decoded frames.</summary>
        internal List<(string Name, Dictionary<string, object> Values)> Sent()
        {
            using var output = new MemoryStream();
            Core.WriteOutput(output, NowNs);
            var bytes = output.ToArray();
            var frames = new List<(string, Dictionary<string, object>)>();
            for (var at = 0; at < bytes.Length;)
            {
                var size = 3 + (bytes[at + 1] << 8 | bytes[at + 2]);
                frames.Add(ServerSide.DecodeRequest(bytes.AsSpan(at, size).ToArray()));
                at += size;
            }
            return frames;
        }

        /// <summary>Drains the core's pending output and returns each frame's name and request id, such as
        /// <c>acquire 1</c>.</summary>
        internal string SentText() => string.Join(", ", Sent().Select(frame => $"{frame.Name} {frame.Values["request_id"]}"));

        internal (Call Call, Request Request) Acquire(string key, uint? leaseMs = null, uint? waitMs = null, ushort? limit = null,
                                                      bool? autoExtend = null)
        {
            var call = new Call();
            var request = Core.Acquire(new LockKey[] { key }, new Terms(leaseMs, waitMs, autoExtend, limit), call, NowNs);
            Run();
            return (call, request);
        }

        internal (Call Call, Request Request) Inspect(string key)
        {
            var call = new Call();
            var request = Core.Inspect(key, call, NowNs);
            Run();
            return (call, request);
        }

        /// <summary>Acquires a key and simulates an immediate grant.</summary>
        internal HeldTicket Held(string key, int token, uint? leaseMs = null, ushort? limit = null, bool? autoExtend = null)
        {
            var (call, request) = Acquire(key, leaseMs, limit: limit, autoExtend: autoExtend);
            Sent();
            Reply("granted", ("request_id", request.Id), ("token", token), ("waited_ms", 0));
            return Result(call)!;
        }

        /// <summary>Returns the result of a completed call.</summary>
        internal static HeldTicket? Result(Call call) =>
            call.Task.IsCompleted ? call.Task.GetAwaiter().GetResult() : throw new InvalidOperationException("it still waits");

        /// <summary>Returns the exception from a failed call.</summary>
        internal static TicketingException Error(Call call) => (TicketingException)call.Task.Exception!.InnerException!;
    }
}
