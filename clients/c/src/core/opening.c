#include "core.h"

/*
 * Opens the first connection. The call completes when a server is ready for requests or the client
 * stops trying to connect.
 */
void tk_core_open(struct tk_core *core, struct tk_call *call, int64_t now_ns)
{
    core->opening = call;
    core->opening_until_ns = now_ns + core->settings->connect_for_ns;
    tk_link_start(&core->link, now_ns);
}

/*
 * Called when the initial connection has failed on every endpoint. Shuts the client down if
 * authentication failed or there is no time left to retry.
 */
void tk_opening_failed(struct tk_core *core, const ticketing_error *error, int64_t now_ns)
{
    const struct tk_alarm *next_round = &core->link.alarm;
    bool is_late = next_round->place != 0 && next_round->due_ns > core->opening_until_ns;
    core->round_has_failed = true;
    core->round_failure = *error;
    if (error->status != TICKETING_AUTH && !is_late)
        return;
    tk_call_complete(core, core->opening, nullptr, error);
    core->opening = nullptr;
    tk_shut_down(core, "the client could not be opened", TICKETING_LOST_CLOSED, now_ns);
}

/*
 * Ends the initial connection early. Logs why the attempts have failed, because `error` says only
 * that the program cancelled the call or closed the client.
 */
void tk_abandon_opening(struct tk_core *core, const ticketing_error *error)
{
    const struct tk_rounds *rounds = &core->link.rounds;
    if (core->round_has_failed || rounds->failures[0]) {
        ticketing_error failure = core->round_has_failed ? core->round_failure : tk_rounds_result(rounds);
        tk_log(core, TICKETING_LOG_WARNING, "connecting was cancelled: %s", failure.text);
    }
    tk_call_complete(core, core->opening, nullptr, error);
    core->opening = nullptr;
}
