/* Passes the lines of the lockstep suite to the core (see conformance/LOCKSTEP.md). */
#include "../src/core/core.h"
#include "check.h"

#include <arpa/inet.h>
#include <inttypes.h>

struct call {
    struct tk_call core_call;
    int64_t id;
    bool is_abandoned;
    struct call *earlier;
};

/* A link's connection. Each link counts its own attempts, but the lines count those of both. */
struct channel {
    struct tk_link *link;
    uint64_t link_serial;
    int64_t serial; /* 0: closed */
};

static struct tk_settings settings;
static struct tk_core *core;
static struct call *latest_call;
static struct channel own, scout;
static int64_t now_ns, last_serial;
static char *unread; /* the rest of the current line */

/* Reading a line. */

static char *next_word()
{
    CHECK(unread != nullptr);
    return strsep(&unread, " ");
}

static int64_t parse_number(const char *digits, int base)
{
    char *end;
    int64_t number = strtoll(digits, &end, base);
    CHECK(end != digits && *end == '\0');
    return number;
}

static int64_t next_number() { return parse_number(next_word(), 10); }

static struct tk_call *next_new_call()
{
    struct call *call = tk_allocate(sizeof *call);
    tk_call_init(&call->core_call);
    call->id = next_number();
    call->earlier = latest_call;
    latest_call = call;
    return &call->core_call;
}

static struct call *next_known_call()
{
    int64_t id = next_number();
    struct call *call = latest_call;
    while (call && call->id != id)
        call = call->earlier;
    CHECK(call != nullptr);
    return call;
}

static struct tk_ticket *ticket_of(const struct call *call)
{
    CHECK(call->core_call.ticket != nullptr);
    return call->core_call.ticket;
}

static struct channel *next_channel()
{
    int64_t serial = next_number();
    CHECK(serial == own.serial || serial == scout.serial);
    return serial == own.serial ? &own : &scout;
}

static struct tk_keys *next_keys()
{
    ticketing_key given[TICKETING_SET_KEYS_MAX];
    size_t count = 0;
    for (char *list = next_word(); list; count++) {
        CHECK(count < TICKETING_SET_KEYS_MAX);
        const char *key = strsep(&list, ",");
        given[count] = (ticketing_key){key, strlen(key)};
    }
    struct tk_keys *keys;
    ticketing_error error;
    CHECK(tk_make_keys(given, count, "", &keys, &error) == TICKETING_OK);
    return keys;
}

static struct tk_acquire_options next_lease_and_renewal()
{
    struct tk_acquire_options options = {.has_lease = true};
    options.lease_ms = (uint32_t)next_number();
    options.auto_extend = (int)next_number();
    return options;
}

/* Writing an answer. */

static const char *const reason_names[] = {"none",     "lease_over", "operator",   "other_client",
                                           "not_held", "expired",    "taken_over", "closed"};
static const char *const event_names[] = {"granted", "timed_out", "released",    "extended",
                                          "lost",    "connected", "disconnected"};
static const char *const state_names[] = {"confirming", "held", "releasing", "released", "lost", "handed_over"};

static void print_failure(int64_t id, const ticketing_error *error)
{
    printf("done %" PRId64 " %s", id, ticketing_status_name(error->status));
    if (error->status == TICKETING_LOST)
        printf(" %s", reason_names[error->reason]);
    if (error->status == TICKETING_TIMEOUT && ticketing_error_ended_by_server(error))
        printf(" by_server");
    putchar(';');
}

static void print_outcome(const struct call *call)
{
    if (call->core_call.error.status != TICKETING_OK)
        print_failure(call->id, &call->core_call.error);
    else if (call->core_call.ticket)
        printf("done %" PRId64 " ticket %" PRIu64 ";", call->id, call->core_call.ticket->entry.key);
    else
        printf("done %" PRId64 " ok;", call->id);
}

static void print_event(const ticketing_event *event)
{
    printf("event %s", event_names[event->kind]);
    if (event->kind == TICKETING_EVENT_LOST)
        printf(" %" PRIu64 " %s", event->token, reason_names[event->reason]);
    putchar(';');
}

static void print_output(const struct channel *channel)
{
    static uint8_t data[1 << 16];
    size_t size = channel->serial ? tk_core_output(core, channel->link, data, sizeof data, now_ns) : 0;
    if (size == 0)
        return;
    printf("send %" PRId64 " ", channel->serial);
    for (size_t i = 0; i < size; i++)
        printf("%02x", data[i]);
    putchar(';');
}

/* Makes a connection match its link, as the driver does. */
static void follow_link(struct channel *channel)
{
    struct tk_link *link = channel->link;
    bool is_new = link->serial != channel->link_serial;
    last_serial += (int64_t)(link->serial - channel->link_serial);
    channel->link_serial = link->serial;
    if (channel->serial && (is_new || !tk_link_is_active(link))) {
        printf("drop %" PRId64 ";", channel->serial);
        channel->serial = 0;
    }
    if (is_new && link->state == TK_LINK_RESOLVING) {
        tk_link_resolving(link, now_ns);
    } else if (is_new && tk_link_is_active(link)) {
        channel->serial = last_serial;
        printf("dial %" PRId64 " %s;", channel->serial, inet_ntoa(link->ip.v4.sin_addr));
    }
}

static void drain()
{
    while (!tk_list_is_empty(&core->done)) {
        struct call *call = TK_CONTAINER(core->done.next, struct call, core_call.node);
        tk_list_remove(&call->core_call.node);
        if (!call->is_abandoned)
            print_outcome(call);
    }
    while (!tk_list_is_empty(&core->notices)) {
        struct tk_notice *notice = TK_CONTAINER(core->notices.next, struct tk_notice, node);
        tk_list_remove(&notice->node);
        if (notice->is_event)
            print_event(&notice->event);
        tk_notice_free(notice);
    }
    follow_link(&scout); /* If both have made attempts, the scout's came first. */
    follow_link(&own);
    for (const struct tk_name *name; (name = tk_names_take(&core->names));)
        printf("look_up %s;", name->host);
    print_output(&scout);
}

/* The core's life. */

static void discard_core()
{
    if (core == nullptr)
        return;
    settings.observed = false;
    tk_shut_down(core, "the trace is over", TICKETING_LOST_CLOSED, now_ns);
    while (latest_call) {
        struct call *call = latest_call;
        latest_call = call->earlier;
        tk_list_remove(&call->core_call.node);
        if (call->core_call.ticket)
            tk_ticket_unref(call->core_call.ticket);
        free(call->core_call.inspection);
        free(call);
    }
    tk_core_free(core);
    free(settings.target.endpoints);
}

static void on_new()
{
    char url[200];
    ticketing_error error;
    discard_core();
    settings = (struct tk_settings){.client_id = 42, .secret = "secret", .key_prefix = "", .observed = true};
    memset(settings.seed, 'x', sizeof settings.seed);
    CHECK(tk_check_label("lockstep", settings.label, &error) == TICKETING_OK);
    CHECK(snprintf(url, sizeof url, "ticketing://%s", next_word()) < (int)sizeof url);
    CHECK(tk_parse_url(url, &settings.target, &error) == TICKETING_OK);
    settings.reply_timeout_ns = next_number() * TK_NS_PER_MS;
    settings.release_on_close = next_number();
    settings.connect_for_ns = next_number() * TK_NS_PER_MS;
    core = tk_core_new(&settings);
    own = (struct channel){.link = &core->link};
    scout = (struct channel){.link = &core->scout};
    last_serial = 0;
}

/* Calls. */

static void on_open() { tk_core_open(core, next_new_call(), now_ns); }

static void on_close() { tk_core_close(core, next_new_call(), now_ns); }

static void on_ping()
{
    ticketing_error error;
    if (tk_core_ping(core, next_new_call(), now_ns, &error) != TICKETING_OK)
        print_failure(latest_call->id, &error);
}

static void on_inspect()
{
    ticketing_error error;
    struct tk_call *call = next_new_call();
    struct tk_keys *key = next_keys();
    if (tk_core_inspect(core, key, call, now_ns, &error) != TICKETING_OK)
        print_failure(latest_call->id, &error);
    tk_keys_unref(key);
}

static void on_acquire()
{
    ticketing_error error;
    struct tk_call *call = next_new_call();
    struct tk_keys *keys = next_keys();
    struct tk_acquire_options options = next_lease_and_renewal();
    options.has_wait = true;
    options.wait_ms = (uint32_t)next_number();
    uint16_t limit = (uint16_t)next_number();
    if (tk_core_acquire(core, keys, limit, &options, call, now_ns, &error) != TICKETING_OK)
        print_failure(latest_call->id, &error);
    tk_keys_unref(keys);
}

static void on_adopt()
{
    ticketing_error error;
    uint64_t token;
    struct tk_keys *key;
    struct tk_call *call = next_new_call();
    CHECK(tk_parse_reference(next_word(), &token, &key, &error) == TICKETING_OK);
    struct tk_acquire_options options = next_lease_and_renewal();
    if (tk_core_adopt(core, token, key, &options, call, now_ns, &error) != TICKETING_OK)
        print_failure(latest_call->id, &error);
    tk_keys_unref(key);
}

static void on_release()
{
    struct tk_call *call = next_new_call();
    tk_release(ticket_of(next_known_call()), call, now_ns);
}

static void on_extend()
{
    struct tk_call *call = next_new_call();
    struct tk_ticket *ticket = ticket_of(next_known_call());
    tk_extend(ticket, (uint32_t)next_number(), call, now_ns);
}

static void on_hand_over()
{
    ticketing_error error;
    char reference[TICKETING_REFERENCE_BYTES];
    int64_t id = next_number();
    if (tk_hand_over(ticket_of(next_known_call()), reference, now_ns, &error) == TICKETING_OK)
        printf("done %" PRId64 " reference %s;", id, reference);
    else
        print_failure(id, &error);
}

/* Abandons a call as ticketing_call_free() does. */
static void on_cancel()
{
    struct call *call = next_known_call();
    call->is_abandoned = true;
    if (call->core_call.ticket) {
        tk_release(call->core_call.ticket, nullptr, now_ns);
        tk_ticket_unref(call->core_call.ticket);
        call->core_call.ticket = nullptr;
    } else {
        tk_core_cancel(core, &call->core_call, now_ns);
    }
}

static void on_look()
{
    const struct call *call = next_known_call();
    const struct tk_ticket *ticket = ticket_of(call);
    printf("is %" PRId64 " %s %" PRId64 ";", call->id, state_names[ticket->state], ticket->expires_ns);
}

/* The network and the clock. */

static void on_resolved()
{
    struct tk_name *name = tk_names_get(&core->names, next_word());
    struct tk_addresses found = {.count = 0};
    for (char *list = next_word(); list; found.count++) {
        struct tk_endpoint literal = {.port = TICKETING_DEFAULT_PORT};
        snprintf(literal.host, sizeof literal.host, "%s", strsep(&list, ","));
        CHECK(found.count < TK_ADDRESSES_MAX && tk_literal_address(&literal, &found.all[found.count]));
    }
    tk_core_resolved(core, name, &found, nullptr, now_ns);
}

static void on_not_resolved()
{
    ticketing_error error = tk_error(TICKETING_CONNECTION, "no such name");
    tk_core_resolved(core, tk_names_get(&core->names, next_word()), nullptr, &error, now_ns);
}

static void on_receive()
{
    struct tk_link *link = next_channel()->link;
    const char *hex = next_word();
    size_t size = strlen(hex) / 2;
    uint8_t *data = tk_allocate(size);
    for (size_t i = 0; i < size; i++) {
        const char digits[] = {hex[2 * i], hex[2 * i + 1], '\0'};
        data[i] = (uint8_t)parse_number(digits, 16);
    }
    tk_core_receive(core, link, data, size, now_ns);
    free(data);
}

static void on_cut()
{
    ticketing_error error = tk_error(TICKETING_CONNECTION, "cut");
    tk_core_disconnected(core, next_channel()->link, &error, now_ns);
}

static void on_write() { print_output(&own); }

static void tick(int64_t until_ns)
{
    while (tk_next_due(&core->deadlines) <= until_ns) {
        now_ns = tk_later(now_ns, tk_next_due(&core->deadlines));
        tk_core_on_time(core, now_ns);
        drain();
    }
}

/* The driver reports neither an opened connection nor a stall, which the core sees in its late alarms. */
static void ignore() {}

static void apply(const char *verb)
{
    static const struct {
        const char *verb;
        void (*handle)();
    } handlers[] = {
        {"tick", ignore},          {"write", on_write},
        {"look", on_look},         {"receive", on_receive},
        {"connected", ignore},     {"cut", on_cut},
        {"resolved", on_resolved}, {"stall", ignore},
        {"new", on_new},           {"open", on_open},
        {"close", on_close},       {"ping", on_ping},
        {"inspect", on_inspect},   {"acquire", on_acquire},
        {"adopt", on_adopt},       {"release", on_release},
        {"extend", on_extend},     {"hand_over", on_hand_over},
        {"cancel", on_cancel},     {"not_resolved", on_not_resolved},
    };
    for (size_t i = 0; i < sizeof handlers / sizeof handlers[0]; i++) {
        if (strcmp(verb, handlers[i].verb) == 0) {
            handlers[i].handle();
            return;
        }
    }
    fprintf(stderr, "unknown line: %s\n", verb);
    exit(1);
}

static void answer(char *line)
{
    unread = line;
    int64_t line_ns = next_number();
    const char *verb = next_word();
    CHECK(core != nullptr || strcmp(verb, "new") == 0);
    if (strcmp(verb, "tick") == 0)
        tick(line_ns);
    now_ns = line_ns;
    apply(verb);
    drain();
    if (tk_next_due(&core->deadlines) == TK_NEVER)
        printf("none");
    else
        printf("%" PRId64, tk_next_due(&core->deadlines));
}

int main()
{
    char *row = nullptr;
    size_t room = 0;
    while (getline(&row, &room, stdin) > 0) {
        row[strcspn(row, "\n")] = '\0';
        for (char *lines = row; lines;) {
            answer(strsep(&lines, "|"));
            putchar(lines ? '|' : '\n');
        }
        fflush(stdout);
    }
    discard_core();
    free(row);
    return 0;
}
