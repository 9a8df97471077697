namespace Ticketing.Core
{
    // Opens the first connection.
    internal sealed partial class ClientCore
    {
        /// <summary>Starts connecting. The call succeeds when a server accepts this client, and fails if the
        /// timeout expires first.</summary>
        internal void Open(ICall call, long nowNs)
        {
            opening = call;
            openingUntilNs = nowNs + Settings.ConnectForNs;
            Link.Start(nowNs);
        }

        /// <summary>Ends the call early. Logs the last failure, because a cancelled call can't report it.</summary>
        private void AbortOpening(Failure failure)
        {
            if (opening != null && roundFailure != null)
                Warn($"gave up connecting: {WithUrlHint(roundFailure).Text}");
            Settle(opening, null, failure);
            opening = null;
        }

        /// <summary>Called when the initial connection has failed on every endpoint. Shuts the client down if
        /// authentication failed or there is no time left to retry.</summary>
        private void OpeningFailed(Failure failure, long nowNs)
        {
            roundFailure = failure;
            if (failure.Kind != ErrorKind.Auth && !Link.IsNextRoundLate(openingUntilNs))
                return;
            Settle(opening, null, WithUrlHint(failure));
            opening = null;
            ShutDown($"the client could not be opened: {failure.Text}", LostReason.Closed, nowNs);
        }

        /// <summary>Adds the likely cause to a failure to connect, if the default address has never served the
        /// client.</summary>
        private Failure WithUrlHint(Failure failure)
        {
            if (!Settings.HasDefaultUrl || hasConnected)
                return failure;
            var text = $"{failure.Text}; TICKETING_URL is unset, so the client tried the default address";
            return new Failure(failure.Kind, text, failure.Cause);
        }
    }
}
