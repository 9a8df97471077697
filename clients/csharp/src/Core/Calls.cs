using System;
using System.Collections.Generic;
using System.Linq;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    // The methods in this file start calls by validating the arguments and building a request. A call that
    // fails immediately does not use up a request id.
    internal sealed partial class ClientCore
    {
        /// <summary>Starts acquiring a key or a set of keys.</summary>
        internal Request Acquire(IReadOnlyCollection<LockKey> keys, Terms terms, ICall call, long nowNs)
        {
            var request = new Request(OpAcquire, call, nowNs, Stalls) { ShownKeys = Arguments.Set(keys, Settings.KeyPrefix) };
            request.Keys = request.ShownKeys.Select(key => key.WithPrefix(Settings.KeyPrefix)).ToArray();
            terms.Over(Settings.Defaults).ApplyTo(request);
            CheckOpen();
            request.Id = Requests.TakeId();
            if (request.Limit > 1)
            {
                request.Op = OpAcquireLimited;
                request.Frame = Frames.AcquireLimited(request.Id, request.WaitMs, request.LeaseMs, request.Limit,
                                                      request.Keys[0]);
            }
            else if (request.Keys.Count == 1)
            {
                request.Frame = Frames.Acquire(request.Id, request.WaitMs, request.LeaseMs, request.Keys[0]);
            }
            else
            {
                request.Op = OpAcquireSet;
                request.Frame = Frames.AcquireSet(request.Id, request.WaitMs, request.LeaseMs, request.Keys);
            }
            SetWaitTimeout(request);
            Requests.Issue(request, nowNs);
            return request;
        }

        private void SetWaitTimeout(Request request)
        {
            if (request.WaitMs == WaitMsTry)
            {
                SetReplyTimeout(request);
                return;
            }
            if (request.WaitMs != WaitMsForever)
                request.TimeoutAtNs = request.CalledNs + request.WaitMs * Time.NsPerMs;
            if (request.Limit == 1 || request.Limit == HolderLimitShared) // A backlog is what a semaphore is for.
                request.WarnNs = request.CalledNs + ClientWaitWarningMs * Time.NsPerMs;
            Deadlines.Set(request, Math.Min(request.TimeoutAtNs, request.WarnNs));
        }

        private void SetReplyTimeout(Request request)
        {
            request.TimeoutAtNs = request.CalledNs + Settings.ReplyTimeoutNs;
            Deadlines.Set(request, request.TimeoutAtNs);
        }

        /// <summary>Starts adopting a ticket that another client handed over.</summary>
        internal Request Adopt(string reference, Terms terms, ICall call, long nowNs)
        {
            var (token, key) = References.Parse(reference);
            var request = new Request(OpExtend, call, nowNs, Stalls) { Purpose = Purpose.ForAdopting, Token = token };
            request.Keys = request.ShownKeys = new[] { key };
            terms.Over(Settings.Defaults).ApplyTo(request);
            CheckOpen();
            request.Id = Requests.TakeId();
            request.Frame = Frames.Extend(request.Id, token, request.LeaseMs, key);
            SetReplyTimeout(request);
            Requests.Issue(request, nowNs);
            return request;
        }

        /// <summary>Asks who holds a key.</summary>
        internal Request Inspect(LockKey key, ICall call, long nowNs)
        {
            Arguments.CheckKey(key, Settings.KeyPrefix);
            CheckOpen();
            var request = new Request(OpInspect, call, nowNs, Stalls) { Id = Requests.TakeId() };
            request.Keys = new[] { key.WithPrefix(Settings.KeyPrefix) };
            request.Frame = Frames.Inspect(request.Id, request.Keys[0]);
            SetReplyTimeout(request);
            Requests.Issue(request, nowNs);
            return request;
        }

        /// <summary>Checks that the server responds.</summary>
        internal Request Ping(ICall call, long nowNs)
        {
            CheckOpen();
            var request = new Request(OpPing, call, nowNs, Stalls) { Id = Requests.TakeId() };
            request.Frame = Frames.Ping(request.Id);
            SetReplyTimeout(request);
            Requests.Issue(request, nowNs);
            return request;
        }

        private void CheckOpen()
        {
            if (closeReason != null)
                throw new Failure(ErrorKind.Closed, closeReason, closeCause).ToException();
        }
    }
}
