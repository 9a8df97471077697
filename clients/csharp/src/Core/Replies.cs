using System.Collections.Generic;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    // Applies each server reply to the corresponding request or ticket.
    internal sealed partial class ClientCore
    {
        private static readonly Dictionary<int, LostReason> DropReasons = new Dictionary<int, LostReason>
        {
            [DropLeaseOver] = LostReason.LeaseOver,
            [DropOperator] = LostReason.Operator,
            [DropOtherClient] = LostReason.OtherClient,
        };

        /// <summary>Maps request-specific error codes to their error kinds.</summary>
        private static readonly Dictionary<int, ErrorKind> RequestErrorKinds = new Dictionary<int, ErrorKind>
        {
            [ErrorBadFrame] = ErrorKind.Protocol,
            [ErrorLeaseTooLong] = ErrorKind.InvalidArgument,
            [ErrorForbidden] = ErrorKind.Auth,
            [ErrorUpgradePending] = ErrorKind.InvalidArgument,
        };

        /// <summary>Handles one reply. Returns true if the client must reconnect.</summary>
        /// <exception cref="MalformedException">The reply is not valid in the current state.</exception>
        private bool ReadReply(Reply reply, long nowNs)
        {
            switch (reply.Op)
            {
                case ReplyGranted:
                    ReadGranted(reply, nowNs);
                    return false;
                case ReplyTimedOut:
                    ReadTimedOut(reply, nowNs);
                    return false;
                case ReplyOverloaded:
                    var refused = Requests.TakePending(reply.Id, request => request.IsAcquire);
                    var text = $"the server has no room for {Arguments.Quoted(refused.ShownKeys)} now";
                    Requests.Fail(refused, new Failure(ErrorKind.Overloaded, text));
                    return false;
                case ReplyReleased:
                    Tickets.OnReleaseReply(Requests.TakePending(reply.Id, request => request.Op == OpRelease), true, nowNs);
                    return false;
                case ReplyNotHeld:
                    ReadNotHeld(reply, nowNs);
                    return false;
                case ReplyExtended:
                    ReadExtended(reply, nowNs);
                    return false;
                case ReplyCancelled:
                    var cancel = Requests.TakePending(reply.Id, request => request.Op == OpCancel);
                    if (Requests.Forget(cancel.AcquireId) is { IsSettled: false } acquire)
                        EndWait(acquire, byServer: true, nowNs);
                    return false;
                case ReplyDropped:
                    Checks.DropReason(reply.Code);
                    Tickets.Dropped(reply.Token, DropReasons[reply.Code], nowNs);
                    return false;
                case ReplyPing:
                    Requests.Settle(Requests.TakePending(reply.Id, request => request.Op == OpPing));
                    return false;
                case ReplyHolders:
                    var inspect = Requests.TakePending(reply.Id, request => request.Op == OpInspect);
                    inspect.Inspection = reply.Inspection;
                    Requests.Settle(inspect);
                    return false;
                case ReplyError:
                    return ReadError(reply, nowNs);
                default:
                    throw new MalformedException($"unexpected frame {(char)reply.Op} after the handshake");
            }
        }

        private void ReadGranted(Reply reply, long nowNs)
        {
            if (reply.Token == 0 || Tickets.Has(reply.Token))
                throw new MalformedException($"token {reply.Token} is not valid for a new ticket");
            var request = Requests.TakePending(reply.Id, one => one.IsAcquire);
            Link.Service.Granted(reply.Token, request.SendCount);
            if (request.IsSettled)
                return; // It was abandoned, and its cancel will release the ticket.
            if (request.IsCancelled)
                EndWait(request, byServer: false, nowNs);
            else
                Tickets.Granted(request, reply.Token, reply.Ms, nowNs);
        }

        private void ReadTimedOut(Reply reply, long nowNs)
        {
            var request = Requests.TakePending(reply.Id, one => one.IsAcquire);
            if (request.IsSettled)
                return;
            if (request.WaitMs == WaitMsTry)
            {
                const string why = "it has a holder, a waiter is ahead, or grants are paused";
                var text = $"{Arguments.Quoted(request.ShownKeys)} is not available: {why}";
                Requests.Fail(request, new Failure(ErrorKind.Held, text));
                return;
            }
            EndWait(request, byServer: true, nowNs);
        }

        private void EndWait(Request request, bool byServer, long nowNs)
        {
            Notify(EventKind.TimedOut, request.ShownKeys, 0, nowNs - request.CalledNs);
            var text = byServer ? WaitEnded(request) : $"{WaitEnded(request)}: no server answered in time";
            Requests.Fail(request, new Failure(ErrorKind.Timeout, text) { EndedByServer = byServer });
        }

        private void ReadNotHeld(Reply reply, long nowNs)
        {
            var request = Requests.TakePending(reply.Id, one => one.Op == OpRelease || one.Op == OpExtend);
            if (request.Op == OpRelease)
            {
                Tickets.OnReleaseReply(request, false, nowNs);
            }
            else if (request.Purpose == Purpose.ForAdopting)
            {
                var text = $"there is no ticket for {Arguments.Quoted(request.ShownKeys)} with token {request.Token}";
                Requests.Fail(request, new Failure(ErrorKind.NotHeld, text));
            }
            else
            {
                Tickets.OnNotHeld(request, nowNs);
            }
        }

        private void ReadExtended(Reply reply, long nowNs)
        {
            var request = Requests.TakePending(reply.Id, one => one.Op == OpExtend);
            if (request.Purpose != Purpose.ForAdopting)
                Tickets.OnExtended(request, reply.Ms, nowNs);
            else if (!request.IsSettled)
                Tickets.Adopted(request, reply.Ms, nowNs);
        }

        private bool ReadError(Reply reply, long nowNs)
        {
            if (reply.Code == ErrorNotServing)
            {
                Requests.Match(reply.Id, request => true); // It had no effect and is resent.
                return true;
            }
            if (!RequestErrorKinds.TryGetValue(reply.Code, out var kind))
                throw new MalformedException($"{Errors[reply.Code].Name} about request {reply.Id}");
            var request = Requests.TakePending(reply.Id, one => true);
            var failure = new Failure(kind, DescribeError(reply));
            if (reply.Code == ErrorForbidden && request.Op == OpExtend && request.Purpose != Purpose.ForCaller)
                LogRefusedRenewal(request.Ticket, failure);
            if (request.Op == OpExtend && request.Ticket != null)
                Tickets.OnExtendFailed(request, failure, nowNs);
            else if (request.Op != OpRelease)
                Requests.Fail(request, failure);
            else if (!request.IsSettled)
                Tickets.CompleteRelease(request, failure, nowNs);
            return reply.Code == ErrorBadFrame;
        }

        /// <summary>Says why a ticket is going to expire. A request to adopt has no ticket.</summary>
        private void LogRefusedRenewal(HeldTicket? ticket, Failure failure)
        {
            if (ticket == null || ticket.IsRefusalLogged)
                return;
            ticket.IsRefusalLogged = true;
            Warn($"could not renew the ticket for {Arguments.Quoted(ticket.ShownKeys)}: {failure.Text}");
        }

        /// <summary>Formats a server error as a human-readable message.</summary>
        internal static string DescribeError(Reply error)
        {
            var name = Errors[error.Code].Name;
            return error.Tail.Length == 0 ? name : $"{name}: {Checks.Sanitised(error.Tail)}";
        }
    }
}
