using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text;
using Ticketing.Core;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>Passes the lines of the lockstep suite to the core (see conformance/LOCKSTEP.md).</summary>
    internal sealed class Replayer
    {
        // A call's id names its request and its ticket.
        private readonly Dictionary<string, Request> requests = new Dictionary<string, Request>();
        private readonly Dictionary<string, HeldTicket> tickets = new Dictionary<string, HeldTicket>();

        private readonly StringBuilder answer = new StringBuilder();
        private ClientCore core = null!;
        private long nowNs;
        private ulong scoutSerial;

        /// <summary>The rest of the current line.</summary>
        private Queue<string> words = null!;

        /// <summary>The entry point, for <c>--call Replayer Run</c>.</summary>
        internal static void Run()
        {
            const int bufferSize = 1 << 16; // The console's own writer makes a system call for every 256 characters.
            using var output = new StreamWriter(Console.OpenStandardOutput(), Encoding.ASCII, bufferSize);
            var replayer = new Replayer();
            while (Console.ReadLine() is string row)
            {
                output.WriteLine(string.Join('|', row.Split('|').Select(replayer.Answer)));
                output.Flush();
            }
        }

        private string Answer(string line)
        {
            words = new Queue<string>(line.Split(' '));
            answer.Clear();
            Apply();
            Drain();
            var dueNs = core.Deadlines.NextNs;
            return answer.Append(dueNs == Deadlines.Never ? "none" : dueNs.ToString()).ToString();
        }

        private void Apply()
        {
            var previousNs = nowNs;
            nowNs = long.Parse(NextWord());
            switch (NextWord())
            {
                case "new":
                    Create();
                    break;
                case "tick":
                    Tick(previousNs);
                    break;
                case "stall":
                    core.Stalled(long.Parse(NextWord()), nowNs);
                    break;
                case "resolved":
                    core.Resolved(NextWord(), NextList(), nowNs);
                    break;
                case "not_resolved":
                    core.NotResolved(NextWord(), new Failure(ErrorKind.Connection, "no such name"), nowNs);
                    break;
                case "connected": // This core only waits for the greeting.
                    break;
                case "receive":
                    core.Receive(NextNumber(), Convert.FromHexString(NextWord()), nowNs);
                    break;
                case "cut":
                    core.Disconnected(NextNumber(), new Failure(ErrorKind.Connection, "cut"), nowNs);
                    break;
                case "write":
                    Write();
                    break;
                case "look":
                    Look(NextWord());
                    break;
                case "cancel":
                    core.Abandon(requests[NextWord()], nowNs);
                    break;
                case var verb:
                    BeginOrFail(verb, NextWord());
                    break;
            }
        }

        private void Create()
        {
            core = new ClientCore(new Settings
            {
                Endpoints = NextList().Select(host => new Endpoint(host, DefaultPort)).ToArray(),
                ReplyTimeoutNs = NextNumber() * Time.NsPerMs,
                ReleaseOnClose = NextFlag(),
                ConnectForNs = NextNumber() * Time.NsPerMs,
                ClientId = 42,
                Seed = Encoding.ASCII.GetBytes(new string('x', 16)),
                Label = Label.Explicit("lockstep"),
                Secret = Encoding.ASCII.GetBytes("secret"),
                IsObserved = true,
            });
            requests.Clear();
            tickets.Clear();
        }

        private void Tick(long previousNs)
        {
            var atNs = previousNs;
            while (core.Deadlines.NextNs <= nowNs)
            {
                atNs = Math.Max(atNs, core.Deadlines.NextNs);
                core.OnTime(atNs);
                Drain();
            }
        }

        private void Write()
        {
            using var output = new MemoryStream();
            core.WriteOutput(output, nowNs);
            if (output.Length > 0)
                Send(core.Link.Serial, output.ToArray());
        }

        private void Look(string id) => Add($"is {id} {Arguments.Word(tickets[id].State)} {tickets[id].ExpiresNs}");

        // Calls.

        private void BeginOrFail(string verb, string id)
        {
            try
            {
                Begin(verb, id);
            }
            catch (TicketingException error)
            {
                Add($"done {id} {OutcomeOf(error)}");
            }
        }

        private void Begin(string verb, string id)
        {
            var call = new ReplayedCall(this, id);
            switch (verb)
            {
                case "open":
                    core.Open(call, nowNs);
                    break;
                case "close":
                    core.Close(call, nowNs);
                    break;
                case "release":
                    core.Tickets.Release(NextTicket(), call, nowNs);
                    break;
                case "hand_over":
                    if (core.Tickets.HandOver(NextTicket(), nowNs, out var reference) is Failure failure)
                        call.Settle(null, failure);
                    else
                        Add($"done {id} reference {reference}");
                    break;
                default:
                    requests[id] = BeginCancellable(verb, call);
                    break;
            }
        }

        private Request BeginCancellable(string verb, ICall call) => verb switch
        {
            "acquire" => Acquire(call),
            "adopt" => core.Adopt(NextWord(), new Terms(NextNumber(), waitMs: null, NextFlag()), call, nowNs),
            "extend" => core.Tickets.Extend(NextTicket(), NextNumber(), call, nowNs),
            "inspect" => core.Inspect(NextWord(), call, nowNs),
            "ping" => core.Ping(call, nowNs),
            _ => throw new ArgumentException($"unknown line: {verb}"),
        };

        private Request Acquire(ICall call)
        {
            var keys = NextList().Select(key => (LockKey)key).ToArray();
            var terms = new Terms(NextNumber(), autoExtend: NextFlag(), waitMs: NextNumber(), limit: (ushort)NextNumber());
            return core.Acquire(keys, terms, call, nowNs);
        }

        private static string OutcomeOf(TicketingException error) => error.Kind switch
        {
            ErrorKind.Lost => $"lost {Arguments.Word(error.LostReason!.Value)}",
            ErrorKind.Timeout when error.EndedByServer => "timeout by_server",
            _ => Arguments.Word(error.Kind),
        };

        // Effects.

        private void Drain()
        {
            foreach (var effect in core.TakeEffects())
                CarryOut(effect);
        }

        private void CarryOut(Effect effect)
        {
            switch (effect)
            {
                case Settled settled:
                    settled.Call.Settle(settled.Ticket, settled.Failure);
                    break;
                case Resolve resolve:
                    Add($"look_up {resolve.Host}");
                    break;
                case ConnectTo connect:
                    if (connect.IsScout)
                        scoutSerial = connect.Serial;
                    Add($"dial {connect.Serial} {connect.Address}");
                    break;
                case SendHello hello:
                    Send(scoutSerial, hello.Frame);
                    break;
                case Disconnect disconnect:
                    Add($"drop {disconnect.Serial}");
                    break;
                case Notify { Event: { Kind: EventKind.Lost } lost }:
                    Add($"event lost {lost.Token} {Arguments.Word(lost.LostReason!.Value)}");
                    break;
                case Notify notify:
                    Add($"event {Arguments.Word(notify.Event.Kind)}");
                    break;
            }
        }

        private void Send(ulong serial, byte[] data) => Add($"send {serial} {Convert.ToHexString(data).ToLowerInvariant()}");

        private void Add(string effect) => answer.Append(effect).Append(';');

        // Reading the line.

        private string NextWord() => words.Dequeue();

        private uint NextNumber() => uint.Parse(NextWord());

        private bool NextFlag() => NextWord() == "1";

        private string[] NextList() => NextWord().Split(',');

        private HeldTicket NextTicket() => tickets[NextWord()];

        private sealed class ReplayedCall : ICall
        {
            private readonly Replayer replayer;
            private readonly string id;

            internal ReplayedCall(Replayer replayer, string id)
            {
                this.replayer = replayer;
                this.id = id;
            }

            public void Settle(HeldTicket? ticket, Failure? failure)
            {
                if (failure != null)
                {
                    replayer.Add($"done {id} {OutcomeOf(failure.ToException())}");
                }
                else if (ticket != null)
                {
                    replayer.tickets[id] = ticket;
                    replayer.Add($"done {id} ticket {ticket.Token}");
                }
                else
                {
                    replayer.Add($"done {id} ok");
                }
            }
        }
    }
}
