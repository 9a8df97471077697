#include "driver.h"

#include "clock.h"

#include <stdlib.h>
#include <time.h>

/* Whether the ticket was created in this process, rather than inherited across a fork. */
static bool is_ours(const ticketing_ticket *ticket) { return ticket->generation == ticket->client->generation; }

static ticketing_error forked_error() { return tk_error(TICKETING_CLOSED, "the ticket belongs to the parent process"); }

static bool has_copy(const ticketing_ticket *ticket)
{
    return ticket->copy && ticket->copy->core == ticket->client->core;
}

/* Returns this process's copy of a ticket that belongs to the parent process. */
static struct tk_ticket *inherited(ticketing_ticket *ticket)
{
    if (!has_copy(ticket))
        ticket->copy = tk_ticket_inherit(ticket->client->core, ticket->ticket);
    return ticket->copy;
}

static ticketing_status return_error(ticketing_error *to, const ticketing_error *error)
{
    if (to && error->status != TICKETING_OK)
        *to = *error;
    return error->status;
}

const char *ticketing_ticket_key(const ticketing_ticket *ticket) { return ticket->ticket->keys->shown[0].data; }

const ticketing_key *ticketing_ticket_keys(const ticketing_ticket *ticket, size_t *count)
{
    *count = ticket->ticket->keys->count;
    return ticket->ticket->keys->shown;
}

uint64_t ticketing_ticket_token(const ticketing_ticket *ticket) { return ticket->ticket->entry.key; }

int64_t ticketing_ticket_lease_ms(const ticketing_ticket *ticket) { return ticket->ticket->lease_ms; }

int64_t ticketing_ticket_remaining_ms(ticketing_ticket *ticket)
{
    int64_t now_ns = tk_enter(ticket->client);
    int64_t left_ns = ticket->ticket->state == TK_HELD && is_ours(ticket) ? ticket->ticket->expires_ns - now_ns : 0;
    tk_leave(ticket->client);
    return tk_later(0, left_ns) / TK_NS_PER_MS;
}

int64_t ticketing_ticket_expires_at_ms(ticketing_ticket *ticket)
{
    struct timespec now;
    int64_t now_ns = tk_enter(ticket->client);
    int64_t left_ns = ticket->ticket->expires_ns - now_ns;
    tk_leave(ticket->client);
    clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec * INT64_C(1000) + (now.tv_nsec + left_ns) / TK_NS_PER_MS;
}

/*
 * Returns how long a check may wait. A program that checks often needs no wait, and an outage must not
 * stop its work, so the wait is no longer than the time since the last check.
 */
static int64_t max_check_wait_ns(const ticketing_ticket *ticket, int64_t now_ns)
{
    const ticketing_client *client = ticket->client;
    int64_t away_ns = now_ns - tk_later(client->checked_ns, ticket->ticket->granted_ns);
    return tk_earlier(away_ns, client->settings.reply_timeout_ns);
}

ticketing_status ticketing_ticket_check(ticketing_ticket *ticket, ticketing_error *error)
{
    ticketing_client *client = ticket->client;
    ticketing_error result = {.status = TICKETING_OK};
    int64_t now_ns = tk_enter(client);
    if (!is_ours(ticket)) {
        struct tk_ticket *copy = inherited(ticket);
        result = tk_mark_lost_if_expired(copy, now_ns) ? tk_lost_error(copy) : forked_error();
        tk_drive(client, now_ns);
    } else {
        /* A hook may free the handle during the wait. */
        struct tk_ticket *kept = tk_ticket_ref(ticket->ticket);
        tk_process(client); /* There may be unread data from the server. */
        tk_look_up(client);
        tk_catch_up(client, kept, now_ns + max_check_wait_ns(ticket, now_ns));
        client->checked_ns = now_ns = tk_clock_ns();
        if (tk_mark_lost_if_expired(kept, now_ns))
            result = tk_lost_error(kept);
        tk_ticket_unref(kept);
        tk_drive(client, now_ns);
    }
    tk_leave(client);
    return return_error(error, &result);
}

ticketing_status ticketing_hand_over(ticketing_ticket *ticket, char *reference, ticketing_error *error)
{
    ticketing_client *client = ticket->client;
    ticketing_error result;
    int64_t now_ns = tk_enter(client);
    if (is_ours(ticket)) {
        tk_hand_over(ticket->ticket, reference, now_ns, &result);
        tk_drive(client, now_ns);
    } else {
        result = forked_error();
    }
    tk_leave(client);
    return return_error(error, &result);
}

/* A program that ends frees many tickets in a row, and must not wait for a dead server with each. */
static bool has_just_given_up(const ticketing_client *client, int64_t now_ns)
{
    return client->gave_up_ns != 0 && now_ns - client->gave_up_ns < TICKETING_CLIENT_CLOSE_TIMEOUT_MS * TK_NS_PER_MS;
}

static void await_release(ticketing_call *call)
{
    int cancel_state; /* Destructors get here, and must not be unwound. */
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_state);
    ticketing_call_wait(call, TICKETING_CLIENT_CLOSE_TIMEOUT_MS, nullptr, nullptr);
    tk_lock(call->client);
    /* The call may also have ended by its own timeout, with the release still queued. */
    if (!call->call.is_done || !tk_is_ready(call->client->core))
        call->client->gave_up_ns = tk_clock_ns();
    tk_unlock(call->client);
    ticketing_call_free(call);
    pthread_setcancelstate(cancel_state, &cancel_state);
}

/*
 * Releases a ticket that is being freed. If no call or event loop runs the client, the server may
 * have dropped the idle connection, and nobody would reconnect to send the release. In that case,
 * returns a call to wait for.
 */
static ticketing_call *release_unattended(ticketing_client *client, struct tk_ticket *ticket, int64_t now_ns)
{
    ticketing_call *call = nullptr;
    if (!client->has_loop && !client->is_pumping) {
        tk_process(client);
        bool may_be_down = !tk_is_ready(client->core) || tk_silence_may_be_dead(&client->core->link.silence);
        if (may_be_down && !has_just_given_up(client, now_ns))
            call = tk_call_new(client);
    } else {
        tk_read_before_release(client, now_ns);
    }
    tk_release(ticket, call ? &call->call : nullptr, now_ns);
    return call;
}

/* Freeing can't fail, so this is the last chance to report a loss. A logger has heard of it already. */
static void report_unseen_loss(const ticketing_ticket *handle)
{
    struct tk_ticket *ticket = handle->ticket;
    if (handle->was_released)
        return;
    ticket->is_freed = true;
    if (ticket->state == TK_LOST && ticket->reason != TICKETING_LOST_CLOSED && !handle->client->on_log)
        tk_warn_always(ticket->core, tk_lost_error(ticket).text);
}

void ticketing_ticket_free(ticketing_ticket *ticket)
{
    if (ticket == nullptr)
        return;
    ticketing_client *client = ticket->client;
    ticketing_call *call = nullptr;
    int64_t now_ns = tk_enter(client);
    if (is_ours(ticket)) {
        if (ticket->ticket->state == TK_HELD)
            call = release_unattended(client, ticket->ticket, now_ns);
        else if (tk_is_unreleased(ticket->ticket))
            tk_release(ticket->ticket, nullptr, now_ns);
        report_unseen_loss(ticket);
        tk_ticket_unref(ticket->ticket);
        tk_drive(client, now_ns);
    } else if (has_copy(ticket)) {
        tk_ticket_unref(ticket->copy);
        tk_drive(client, now_ns);
    }
    tk_leave_and_unref(client);
    free(ticket);
    if (call)
        await_release(call);
}

/* Operations on a ticket. */

enum operation { RELEASE, EXTEND, LOSS };

static ticketing_call *begin(ticketing_ticket *ticket, enum operation operation, uint32_t lease_ms)
{
    ticketing_client *client = ticket->client;
    int64_t now_ns = tk_enter(client);
    ticketing_call *call = tk_call_new(client);
    if (operation == LOSS) {
        tk_wait_lost(is_ours(ticket) ? ticket->ticket : inherited(ticket), &call->call, now_ns);
    } else if (!is_ours(ticket)) {
        ticketing_error error = forked_error();
        tk_call_complete(client->core, &call->call, nullptr, &error);
    } else if (operation == RELEASE) {
        ticket->was_released = true;
        tk_read_before_release(client, now_ns);
        tk_release(ticket->ticket, &call->call, now_ns);
    } else {
        tk_extend(ticket->ticket, lease_ms, &call->call, now_ns);
    }
    tk_drive(client, now_ns);
    tk_leave(client);
    return call;
}

ticketing_status ticketing_begin_release(ticketing_ticket *ticket, ticketing_call **call)
{
    *call = begin(ticket, RELEASE, 0);
    return TICKETING_OK;
}

ticketing_status ticketing_begin_extend(ticketing_ticket *ticket, int64_t lease_ms, ticketing_call **call,
                                        ticketing_error *error)
{
    ticketing_error refusal;
    uint32_t checked_ms;
    if (tk_check_lease(lease_ms, &checked_ms, &refusal) != TICKETING_OK)
        return return_error(error, &refusal);
    *call = begin(ticket, EXTEND, checked_ms);
    return TICKETING_OK;
}

ticketing_status ticketing_begin_wait_lost(ticketing_ticket *ticket, ticketing_call **call)
{
    *call = begin(ticket, LOSS, 0);
    return TICKETING_OK;
}

ticketing_status ticketing_release(ticketing_ticket *ticket, ticketing_error *error)
{
    return tk_finish(begin(ticket, RELEASE, 0), -1, nullptr, error);
}

ticketing_status ticketing_extend(ticketing_ticket *ticket, int64_t lease_ms, ticketing_error *error)
{
    ticketing_call *call = nullptr;
    ticketing_status status = ticketing_begin_extend(ticket, lease_ms, &call, error);
    return status == TICKETING_OK ? tk_finish(call, -1, nullptr, error) : status;
}

ticketing_status ticketing_wait_lost(ticketing_ticket *ticket, int64_t timeout_ms)
{
    return tk_finish(begin(ticket, LOSS, 0), timeout_ms, nullptr, nullptr);
}
