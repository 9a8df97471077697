using System;
using System.Collections.Concurrent;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Runtime.InteropServices;
using System.Text;
using System.Threading;
using System.Threading.Tasks;
using Ticketing.Core;
using Ticketing.Driver;
using Ticketing.Wire;

namespace Ticketing.Adapter
{
    /// <summary>Executes one harness command.</summary>
    internal delegate Task<Answer> Verb(Verbs verbs, Fields fields, CancellationToken cancellationToken);

    /// <summary>Implements the harness commands (verbs) using the client's public API.</summary>
    internal sealed partial class Verbs
    {
        private const string Features = "async,detach,cancel,cancel_after,scope,scope_cancel,background,renewal," +
                                        "events,forget,slow_hook,tls,mtls,unix,ipv6,fractional,odd_text,contend";

        private const string Acquiring = "key keys lease_ms lease_ns wait_ms wait_ns auto_extend try text limit shared";

        /// <summary>Maps each harness command to its handler and command-specific fields.</summary>
        internal static readonly Dictionary<string, (string Takes, Verb Run)> All =
            new Dictionary<string, (string, Verb)>
            {
                ["hello"] = ("", (verbs, fields, _) => Task.FromResult(Hello())),
                ["encode"] = ("dir frame version client_id connection client_nonce mac label request_id wait_ms lease_ms key " +
                              "keys token acquire_id echo role keepalive_s fingerprint proof leader waited_ms reason code text " +
                              "limit holders waiters paused_ms oldest",
                              (verbs, fields, _) => Task.FromResult(Encode(fields))),
                ["decode"] = ("dir frame wire", (verbs, fields, _) => Task.FromResult(Decode(fields))),
                ["mac"] = ("secret greeting version client_id connection client_nonce label",
                           (verbs, fields, _) => Task.FromResult(Mac(fields))),
                ["proof"] = ("secret greeting client_nonce role keepalive_s fingerprint leader",
                             (verbs, fields, _) => Task.FromResult(ProofOf(fields))),
                ["nonce"] = ("seed connection", (verbs, fields, _) => Task.FromResult(Nonce(fields))),
                ["open"] = ("api url secret client_id seed label name key_prefix lease_ms wait_ms connect_for_ms " +
                            "reply_timeout_ms release_on_close event_delay_ms fingerprint tls_ca tls_cert tls_key " +
                            "tls_server_name lazy", (verbs, fields, token) => verbs.OpenAsync(fields, token)),
                ["acquire"] = (Acquiring, (verbs, fields, token) => verbs.AcquireAsync(fields, token)),
                ["scope"] = (Acquiring + " hold_ms raise", (verbs, fields, token) => verbs.ScopeAsync(fields, token)),
                ["contend"] = (Acquiring + " times file", (verbs, fields, token) => verbs.ContendAsync(fields, token)),
                ["inspect"] = ("key text", (verbs, fields, token) => verbs.InspectAsync(fields, token)),
                ["adopt"] = ("reference lease_ms lease_ns auto_extend",
                             (verbs, fields, token) => verbs.AdoptAsync(fields, token)),
                ["release"] = ("ticket", async (verbs, fields, token) =>
                {
                    await verbs.Ticket(fields).ReleaseAsync(token);
                    return Answer.Ok;
                }
                ),
                ["extend"] = ("ticket lease_ms lease_ns", async (verbs, fields, token) =>
                {
                    var ticket = verbs.Ticket(fields);
                    await ticket.ExtendAsync(fields.Duration("lease") ?? ticket.Lease, token);
                    return Answer.Ok.With("remaining_ms", (long)ticket.Remaining.TotalMilliseconds);
                }
                ),
                ["forget"] = ("ticket keep", (verbs, fields, _) => Task.FromResult(verbs.Forget(fields))),
                ["hand_over"] = ("ticket", (verbs, fields, _) =>
                    Task.FromResult(Answer.Ok.With("reference", verbs.Ticket(fields).HandOver()))),
                ["ticket"] = ("ticket", (verbs, fields, _) => Task.FromResult(Show(verbs.Ticket(fields)))),
                ["wait_lost"] = ("ticket timeout_ms", (verbs, fields, token) => verbs.WaitLostAsync(fields, token)),
                ["ping"] = ("", async (verbs, fields, token) =>
                {
                    await verbs.Client(fields).PingAsync(token);
                    return Answer.Ok;
                }
                ),
                ["close"] = ("", async (verbs, fields, _) =>
                {
                    await verbs.Client(fields).DisposeAsync();
                    return Answer.Ok;
                }
                ),
                ["events"] = ("", (verbs, fields, _) => Task.FromResult(verbs.Events(fields))),
                ["warnings"] = ("", (verbs, fields, _) => Task.FromResult(verbs.Warnings())),
            };

        private readonly Dictionary<string, TicketingClient> clients = new Dictionary<string, TicketingClient>();
        private readonly Dictionary<string, Ticket> tickets = new Dictionary<string, Ticket>();
        private readonly Dictionary<TicketingClient, List<string>> events = new Dictionary<TicketingClient, List<string>>();
        private readonly List<CancellationToken> kept = new List<CancellationToken>();
        private ConcurrentQueue<string> warnings = new ConcurrentQueue<string>();

        /// <summary>Runs a command and returns the response for the harness. Exceptions are converted to
        /// error responses.</summary>
        internal static async Task<Answer> RunCommandAsync(Func<Task<Answer>> run)
        {
            try
            {
                return await run();
            }
            catch (TicketingException problem)
            {
                return Answer.Error(Arguments.Word(problem.Kind)).With("text", Encoding.UTF8.GetBytes(problem.Message))
                    .With("ended_by_server", problem.EndedByServer ? 1 : 0);
            }
            catch (MalformedException problem)
            {
                return Answer.Error("malformed").With("text", Encoding.UTF8.GetBytes(problem.Message));
            }
            catch (OperationCanceledException)
            {
                return Answer.Error("cancelled");
            }
            catch (BodyException)
            {
                return Answer.Error("body");
            }
            catch (Exception problem)
            {
                return Answer.Fail(problem.ToString());
            }
        }

        /// <summary>Unregisters and returns all the clients that the harness opened.</summary>
        internal IReadOnlyList<TicketingClient> TakeClients()
        {
            lock (tickets)
            {
                var all = events.Keys.ToArray();
                clients.Clear();
                events.Clear();
                tickets.Clear();
                kept.Clear();
                warnings = new ConcurrentQueue<string>(); // The old clients may still log while they close.
                return all;
            }
        }

        private static Answer Hello() =>
            Answer.Ok.With("protocol", 1).With("language", "csharp").With("client", Configuration.Version)
                .With("runtime", RuntimeInformation.FrameworkDescription.Replace(' ', '_')).With("features", Features)
                .With("digest", ConstantsGen.SpecDigest);

        private TicketingClient Client(Fields fields)
        {
            lock (tickets)
                return clients[fields.Word("client", "c")];
        }

        private Ticket Ticket(Fields fields)
        {
            lock (tickets)
                return tickets[fields.Word("ticket", "t")];
        }

        private Answer Keep(Fields fields, Ticket ticket)
        {
            lock (tickets)
                tickets[fields.Word("as", "t")] = ticket;
            return Show(ticket);
        }

        private static Answer Show(Ticket ticket) =>
            Answer.Ok.With("key", ticket.Key.Span.ToArray()).With("keys", ticket.Keys.Select(key => key.Span.ToArray()).ToArray())
                .With("token", ticket.Token).With("remaining_ms", (long)ticket.Remaining.TotalMilliseconds)
                .With("lost", ticket.LostReason == null ? 0 : 1);

        private async Task<Answer> OpenAsync(Fields fields, CancellationToken cancellationToken)
        {
            var (seen, warned) = (new List<string>(), warnings);
            var delay = TimeSpan.FromMilliseconds(fields.Number("event_delay_ms"));
            var options = new ClientOptions
            {
                SecretBytes = fields.ContainsKey("secret") ? fields.Bytes("secret") : null,
                Label = fields.Text("label"),
                Name = fields.Text("name"),
                KeyPrefixBytes = fields.ContainsKey("key_prefix") ? fields.Bytes("key_prefix") : null,
                ClientId = fields.ContainsKey("client_id") ? fields.Number("client_id") : (ulong?)null,
                Seed = fields.ContainsKey("seed") ? fields.Bytes("seed") : null,
                Fingerprint = fields.ContainsKey("fingerprint") ? fields.Bytes("fingerprint") : null,
                Defaults = new AcquireOptions { Lease = fields.Duration("lease"), WaitTimeout = fields.Duration("wait") },
                ConnectFor = fields.Duration("connect_for") ?? TimeSpan.Zero,
                Tls = TlsOf(fields),
                OnEvent = what =>
                {
                    Thread.Sleep(delay);
                    lock (seen)
                        seen.Add(Arguments.Word(what.Kind));
                },
                Log = (level, text) =>
                {
                    if (level <= TraceLevel.Warning)
                        warned.Enqueue(text);
                    Console.Error.WriteLine($"{level}: {text}");
                },
            };
            options.ReplyTimeout = fields.Duration("reply_timeout") ?? options.ReplyTimeout;
            if (fields.ContainsKey("release_on_close"))
                options.ReleaseOnClose = fields.Flag("release_on_close");
            var client = fields.Flag("lazy")
                ? new TicketingClient(fields.Text("url"), options)
                : await TicketingClient.ConnectAsync(fields.Text("url"), options, cancellationToken);
            lock (tickets)
            {
                clients[fields.Word("as", "c")] = client;
                events[client] = seen;
            }
            return Answer.Ok;
        }

        private static TlsOptions? TlsOf(Fields fields)
        {
            if (!fields.Keys.Any(name => name.StartsWith("tls_", StringComparison.Ordinal)))
                return null;
            return new TlsOptions
            {
                ServerName = fields.Text("tls_server_name"),
                CaFile = fields.Text("tls_ca"),
                ClientCertificateFile = fields.Text("tls_cert"),
                ClientKeyFile = fields.Text("tls_key"),
            };
        }

        private Answer Events(Fields fields)
        {
            List<string> seen;
            lock (tickets)
                seen = events[clients[fields.Word("client", "c")]];
            lock (seen)
            {
                var words = string.Join(",", seen);
                seen.Clear();
                return Answer.Ok.With("events", words);
            }
        }

        private Answer Warnings()
        {
            var lines = warnings.ToArray();
            var text = Encoding.UTF8.GetBytes(string.Join("\n", lines)).Take(4000).ToArray();
            return Answer.Ok.With("count", lines.Length).With("text", text);
        }

        /// <summary>Drops all references to a ticket. If the request specifies keep=lost, the ticket's Lost
        /// cancellation token is retained.</summary>
        private Answer Forget(Fields fields)
        {
            Drop(fields);
            GC.Collect();
            GC.WaitForPendingFinalizers();
            return Answer.Ok;
        }

        private void Drop(Fields fields)
        {
            var ticket = Ticket(fields);
            if (fields.Word("keep") == "lost")
                kept.Add(ticket.Lost);
            lock (tickets)
            {
                foreach (var name in tickets.Where(one => one.Value == ticket).Select(one => one.Key).ToArray())
                    tickets.Remove(name);
            }
        }

        private async Task<Answer> WaitLostAsync(Fields fields, CancellationToken cancellationToken)
        {
            using var either = CancellationTokenSource.CreateLinkedTokenSource(Ticket(fields).Lost, cancellationToken);
            try
            {
                await Task.Delay(TimeSpan.FromMilliseconds(fields.Number("timeout_ms", 30_000)), either.Token);
                return Answer.Error("pending");
            }
            catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
            {
                return Answer.Ok;
            }
        }

        /// <summary>Thrown by the adapter to simulate an application error while a ticket is held.</summary>
        private sealed class BodyException : Exception
        {
        }
    }
}
