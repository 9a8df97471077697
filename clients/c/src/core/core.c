#include "core.h"

#include <stdlib.h>

struct tk_core *tk_core_new(const struct tk_settings *settings)
{
    struct tk_core *core = tk_allocate(sizeof *core);
    core->settings = core->link.settings = core->scout.settings = settings;
    core->link.deadlines = core->scout.deadlines = &core->deadlines;
    core->link.rounds.target = core->scout.rounds.target = &settings->target;
    core->link.scout = &core->scout;
    core->scout.suspect = &core->link;
    core->link.backoff.seed = settings->seed;
    tk_list_init(&core->unanswered);
    tk_list_init(&core->done);
    tk_list_init(&core->notices);
    tk_list_init(&core->closing);
    core->unsent = &core->unanswered;
    return core;
}

/* Frees the core. It must already be closed, and its lists must be empty. */
void tk_core_free(struct tk_core *core)
{
    free(core->deadlines.heap);
    free(core->requests.buckets);
    free(core->tickets.buckets);
    tk_waits_free(&core->waits);
    tk_rounds_free(&core->link.rounds);
    tk_rounds_free(&core->scout.rounds);
    free(core);
}

bool tk_ready(const struct tk_core *core) { return core->link.state == TK_LINK_READY; }

void tk_core_resolved(struct tk_core *core, struct tk_link *link, const struct tk_addresses *addresses, int64_t now_ns)
{
    struct tk_news news = {.kind = TK_NEWS_NONE};
    tk_link_resolved(link, addresses, now_ns, &news);
    tk_heed(core, &news, now_ns);
}

/* Called when the connection ends or a connection attempt fails. */
void tk_core_disconnected(struct tk_core *core, struct tk_link *link, const ticketing_error *error, int64_t now_ns)
{
    struct tk_news news = {.kind = TK_NEWS_NONE};
    if (!tk_link_exists(link))
        return;
    tk_link_leave(link, error, now_ns, &news);
    tk_heed(core, &news, now_ns);
}

void tk_core_receive(struct tk_core *core, struct tk_link *link, const uint8_t *data, size_t size, int64_t now_ns)
{
    struct tk_news news;
    tk_link_receive(link, data, size, now_ns, &news);
    while (news.kind != TK_NEWS_NONE) {
        tk_heed(core, &news, now_ns);
        tk_link_next(link, now_ns, &news);
    }
    tk_finish_close_if_answered(core, now_ns);
}

/* Whether an alarm ends a wait for the server, as opposed to a lease, a pause, a silence or a tick. */
static bool is_timeout(struct tk_alarm *alarm, int64_t now_ns)
{
    if (alarm->owner == TK_OWNER_REQUEST)
        return now_ns >= TK_CONTAINER(alarm, struct tk_request, alarm)->bound_ns;
    if (alarm->owner != TK_OWNER_LINK)
        return false;
    enum tk_link_state state = TK_CONTAINER(alarm, struct tk_link, alarm)->state;
    return state >= TK_LINK_RESOLVING && state <= TK_LINK_HELLO_SENT;
}

/* Handles all expired deadlines, earliest first. */
void tk_core_on_time(struct tk_core *core, int64_t now_ns)
{
    struct tk_news news;
    for (struct tk_alarm *alarm; (alarm = tk_pop_due(&core->deadlines, now_ns));) {
        if (is_timeout(alarm, now_ns) && tk_alarm_excuse(&core->deadlines, alarm, now_ns))
            continue;
        switch (alarm->owner) {
        case TK_OWNER_REQUEST:
            tk_request_due(core, TK_CONTAINER(alarm, struct tk_request, alarm), now_ns);
            break;
        case TK_OWNER_TICKET:
            tk_ticket_due(TK_CONTAINER(alarm, struct tk_ticket, alarm), now_ns);
            break;
        case TK_OWNER_LINK:
            tk_link_due(TK_CONTAINER(alarm, struct tk_link, alarm), !tk_list_is_empty(&core->unanswered), now_ns,
                        &news);
            tk_heed(core, &news, now_ns);
            break;
        case TK_OWNER_CLOSING:
            tk_tick_close(core, now_ns);
            break;
        }
    }
}

/*
 * Resends unanswered requests, then checks with the server that the held tickets are still valid.
 */
static void connected(struct tk_core *core, int64_t now_ns)
{
    struct tk_address address = tk_show(&core->link.endpoint);
    core->round_has_failed = false;
    tk_service_served(core);
    tk_log(core, TICKETING_LOG_DEBUG, "connected to %s", address.text);
    tk_notify(core, (ticketing_event){.kind = TICKETING_EVENT_CONNECTED, .address = address.text}, NULL);
    tk_call_end(core, core->opening, NULL, NULL);
    core->opening = NULL;
    tk_send_again(core, now_ns);
    for (struct tk_list *node = core->unanswered.next, *next; node != &core->unanswered; node = next) {
        next = node->next;
        tk_fail_if_server_is_too_old(core, TK_CONTAINER(node, struct tk_request, node), now_ns);
    }
    tk_check_tickets(core, now_ns);
}

/*
 * Handles a lost connection. Discards abandoned requests, and times out any acquire requests whose
 * deadline has passed.
 */
static void connection_lost(struct tk_core *core, const char *reason, int64_t now_ns)
{
    struct tk_address address = tk_show(&core->link.endpoint);
    tk_log(core, TICKETING_LOG_INFO, "disconnected from %s: %s", address.text, reason);
    tk_notify(core, (ticketing_event){.kind = TICKETING_EVENT_DISCONNECTED, .address = address.text, .text = reason},
              NULL);
    tk_forget_given_up(core);
    tk_finish_close_if_answered(core, now_ns);
    for (struct tk_list *node = core->unanswered.next, *next; node != &core->unanswered; node = next) {
        struct tk_request *request = TK_CONTAINER(node, struct tk_request, node);
        next = node->next;
        if (tk_is_acquire(request) && !request->is_settled)
            tk_end_wait_if_over(core, request, now_ns);
    }
    size_t count;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &count);
    for (size_t i = 0; i < count; i++)
        if (tickets[i]->acquire && tk_is_acquire(tickets[i]->acquire))
            tk_end_wait_if_over(core, tickets[i]->acquire, now_ns);
    tk_tickets_free(tickets, count);
}

/*
 * Called when every endpoint has been tried without success. If authentication failed, the client
 * retries only if it has pending release or cancel requests. Without any, it stays disconnected
 * until the program makes another call.
 */
static void round_failed(struct tk_core *core, const ticketing_error *error, int64_t now_ns)
{
    bool is_auth = error->status == TICKETING_AUTH;
    if (!is_auth)
        tk_link_again(&core->link, now_ns);
    if (core->opening) {
        tk_opening_failed(core, error, now_ns);
        return;
    }
    tk_log(core, core->round_has_failed || core->is_closing ? TICKETING_LOG_DEBUG : TICKETING_LOG_WARNING, "%s",
           error->text);
    core->round_has_failed = true;
    core->round_failure = *error;
    if (core->is_closing)
        core->close_timer.failed_rounds++;
    if (is_auth && core->is_closing) {
        tk_finish_close(core, now_ns);
    } else if (is_auth) {
        tk_refused(core, error, now_ns);
        tk_link_rest(&core->link,
                     tk_undoing(core, now_ns) ? now_ns + TICKETING_CLIENT_AUTH_RETRY_MS * TK_NS_PER_MS : TK_NEVER);
    }
}

/* Handles an error frame that the server sends before it closes the connection. */
static void connection_refused(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_news news = {.kind = TK_NEWS_NONE};
    char text[200];
    tk_said(reply, text, sizeof text);
    ticketing_error error = tk_error(TICKETING_CONNECTION, "%s", text);
    switch (reply->code) {
    case TICKETING_WIRE_ERROR_TAKEN_OVER:
        tk_log(core, TICKETING_LOG_WARNING, "%s", text);
        tk_end(core, "a newer client took over", TICKETING_LOST_TAKEN_OVER, now_ns);
        return;
    case TICKETING_WIRE_ERROR_BAD_FRAME:
        error.status = TICKETING_PROTOCOL;
        tk_settle_unanswered(core, &error, now_ns);
        break;
    case TICKETING_WIRE_ERROR_AUTH_FAILED:
        error.status = TICKETING_AUTH;
        tk_refused(core, &error, now_ns);
        break;
    }
    tk_link_leave(&core->link, &error, now_ns, &news);
    tk_heed(core, &news, now_ns);
}

static void reply_came(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_news news = {.kind = TK_NEWS_NONE};
    bool leave = false;
    char text[400];
    const char *wrong = tk_read_reply(core, reply, now_ns, &leave);
    if (wrong) {
        tk_link_broke(&core->link, wrong, now_ns, &news);
    } else if (leave) {
        tk_said(reply, text, sizeof text);
        tk_link_not_serving(&core->link, text, now_ns, &news);
    }
    tk_heed(core, &news, now_ns);
}

/* Handles a notification from the connection layer, such as a server reply or a state change. */
void tk_heed(struct tk_core *core, struct tk_news *news, int64_t now_ns)
{
    switch (news->kind) {
    case TK_NEWS_NONE:
        break;
    case TK_NEWS_REPLY:
        reply_came(core, &news->reply, now_ns);
        break;
    case TK_NEWS_READY:
        connected(core, now_ns);
        break;
    case TK_NEWS_DOWN:
        connection_lost(core, news->error.text, now_ns);
        tk_link_again(&core->link, now_ns);
        break;
    case TK_NEWS_REFUSED:
        connection_refused(core, &news->reply, now_ns);
        break;
    case TK_NEWS_ROUND_OVER:
        round_failed(core, &news->error, now_ns);
        break;
    }
}
