/* Tests limits, inspect, labels and the choice of a protocol version, without any I/O. */
#include "../src/wire/bytes.h"
#include "check.h"
#include "rig.h"

static const uint8_t *expect_frame(struct rig *rig, char op, uint64_t id)
{
    const uint8_t *frame = rig_sent(rig);
    CHECK(frame && frame[0] == op && frame_id(frame) == id);
    return frame;
}

static void connect_to_server(struct rig *rig)
{
    rig_begin(rig);
    rig_welcome(rig, 3600);
}

static void disconnect(struct rig *rig)
{
    ticketing_error cut = tk_error(TICKETING_CONNECTION, "cut");
    tk_core_disconnected(rig->core, &rig->core->link, &cut, rig->now_ns);
    rig_advance(rig, 100);
}

static void reconnect_to(struct rig *rig, uint8_t version)
{
    disconnect(rig);
    rig->version = version;
    rig_welcome(rig, 3600);
}

static void cancel(struct rig *rig, struct tk_call *call)
{
    tk_core_cancel(rig->core, call, rig->now_ns);
    rig_free(call);
}

static void expect_error(struct tk_call *call, ticketing_status status, const char *part)
{
    CHECK(call->error.status == status && strstr(call->error.text, part) && call->inspection == nullptr);
    rig_free(call);
}

/* Answers with 20 holders, 3 waiters and a pause of 250 ms, and lists one holder `count` times. */
static void answer_inspect(struct rig *rig, uint64_t id, int count, uint16_t limit, const char *label)
{
    uint8_t frame[TK_REPLY_BYTES_MAX] = {TICKETING_REPLY_HOLDERS}, *at = tk_put(frame + TICKETING_HEADER_BYTES, id, 8);
    at = tk_put(tk_put(tk_put(at, 20, 4), 3, 4), 250, 4);
    for (int token = 1; token <= count; token++) {
        at = tk_put(tk_put(tk_put(at, (uint64_t)token, 8), limit, 2), 99, 4);
        at = tk_put_bytes(tk_put(at, strlen(label), 1), label, strlen(label));
    }
    tk_put(frame + 1, (uint64_t)(at - frame - TICKETING_HEADER_BYTES), 2);
    rig_receive(rig, frame, (size_t)(at - frame));
}

static void a_limit_chooses_the_frame_and_survives_a_reconnect()
{
    struct rig rig;
    connect_to_server(&rig);
    struct tk_call *calls[4];
    calls[0] = rig_acquire_limited(&rig, "k", 1);
    calls[1] = rig_acquire_limited(&rig, "k", 65534);
    calls[2] = rig_acquire_limited(&rig, "k", TICKETING_SHARED);
    calls[3] = rig_inspect(&rig, "k");
    for (int round = 0; round < 2; round++) {
        expect_frame(&rig, TICKETING_OP_ACQUIRE, 1);
        CHECK(acquire_frame_limit(expect_frame(&rig, TICKETING_OP_ACQUIRE_LIMITED, 2)) == 65534);
        CHECK(acquire_frame_limit(expect_frame(&rig, TICKETING_OP_ACQUIRE_LIMITED, 3)) == 65535);
        CHECK(inspect_frame_key(expect_frame(&rig, TICKETING_OP_INSPECT, 4))[0] == 'k');
        reconnect_to(&rig, 6);
    }
    for (int i = 0; i < 4; i++)
        cancel(&rig, calls[i]);
    rig_end(&rig);
}

/* REQ-CONN-VERSION */
static void a_server_without_version_5_gets_no_hello()
{
    static const struct {
        uint8_t lowest, highest;
        const char *error;
    } servers[] = {{4, 4, "no common version: the server speaks 4 to 4, this client 5"},
                   {6, 7, "no common version: the server speaks 6 to 7, this client 5"}};
    for (size_t i = 0; i < sizeof servers / sizeof *servers; i++) {
        struct rig rig;
        uint8_t greeting[TICKETING_GREETING_BYTES] = "TICKET";
        greeting[TICKETING_GREETING_MAGIC_BYTES] = servers[i].lowest;
        greeting[TICKETING_GREETING_MAGIC_BYTES + 1] = servers[i].highest;
        rig_begin(&rig);
        rig_receive(&rig, greeting, sizeof greeting);
        CHECK(rig_sent(&rig) == nullptr);
        const char *found = strstr(rig.core->round_failure.text, "no common version");
        CHECK(found && strcmp(found, servers[i].error) == 0);
        rig_end(&rig);
    }
}

static void an_error_reply_fails_one_call_and_keeps_the_connection()
{
    struct rig rig;
    connect_to_server(&rig);
    struct tk_call *shared = rig_acquire_limited(&rig, "k", 2), *inspect = rig_inspect(&rig, "k");
    while (rig_sent(&rig))
        continue;
    rig_reply_error(&rig, 1, TICKETING_WIRE_ERROR_UPGRADE_PENDING, "why");
    expect_error(shared, TICKETING_INVALID_ARGUMENT, "why");
    CHECK(!inspect->is_done);
    rig_reply_error(&rig, 2, TICKETING_WIRE_ERROR_FORBIDDEN, "why");
    expect_error(inspect, TICKETING_AUTH, "why");
    CHECK(tk_is_ready(rig.core) && rig_sent(&rig) == nullptr);
    rig_end(&rig);
}

static void a_forbidden_renewal_is_logged_once()
{
    struct rig rig;
    connect_to_server(&rig);
    struct tk_call *call = rig_acquire(&rig, "k", 3000, TICKETING_DEFAULT, 1);
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 1);
    rig_reply_granted(&rig, 1, 7, 0);
    rig.settings.logged = true;
    for (uint64_t id = 2; id <= 3; id++) {
        rig_advance(&rig, 1000);
        expect_frame(&rig, TICKETING_OP_EXTEND, id);
        rig_reply_error(&rig, id, TICKETING_WIRE_ERROR_FORBIDDEN, "why");
    }
    rig.settings.logged = false;
    CHECK(!tk_list_is_empty(&rig.core->notices));
    struct tk_notice *warning = TK_CONTAINER(rig.core->notices.next, struct tk_notice, node);
    CHECK(warning->level == TICKETING_LOG_WARNING);
    CHECK(strcmp(warning->text, "could not renew the ticket for \"k\": forbidden: why") == 0);
    tk_list_remove(&warning->node);
    tk_notice_free(warning);
    CHECK(tk_list_is_empty(&rig.core->notices));
    rig_free(call);
    rig_end(&rig);
}

static void inspect_describes_each_holder()
{
    static const char longest[] = "a;請求 1234567890123456789012345678901234567890123456789012;go";
    static const struct {
        uint16_t sent_limit;
        int64_t limit;
        const char *label;
        size_t name_size;
    } cases[] = {{1, 1, longest, 61}, {7, 7, "plain", 5}, {0xFFFF, 0, "", 0}};
    CHECK(strlen(longest) == TICKETING_LABEL_BYTES_MAX);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct rig rig;
        connect_to_server(&rig);
        struct tk_call *call = rig_inspect(&rig, "k");
        expect_frame(&rig, TICKETING_OP_INSPECT, 1);
        answer_inspect(&rig, 1, 16, cases[i].sent_limit, cases[i].label);
        const ticketing_inspection *found = call->inspection;
        CHECK(found && found->listed == 16 && found->holder_count == 20 && found->waiter_count == 3);
        const ticketing_holder *last = &found->holders[15];
        CHECK(found->paused_for_ms == 250 && last->token == 16 && last->remaining_ms == 99);
        CHECK(last->limit == cases[i].limit && last->shared == (cases[i].limit == 0));
        CHECK(strcmp(last->label, cases[i].label) == 0 && strlen(last->name) == cases[i].name_size);
        CHECK(strncmp(last->name, last->label, cases[i].name_size) == 0);
        rig_free(call);
        rig_end(&rig);
    }
}

static void an_inspect_is_resent_after_a_malformed_reply_and_still_times_out()
{
    struct rig rig;
    connect_to_server(&rig);
    struct tk_call *call = rig_inspect(&rig, "k");
    expect_frame(&rig, TICKETING_OP_INSPECT, 1);
    answer_inspect(&rig, 1, 17, 2, "a");
    CHECK(!tk_is_ready(rig.core) && !call->is_done);
    rig_welcome(&rig, 3600);
    expect_frame(&rig, TICKETING_OP_INSPECT, 1);
    rig_advance(&rig, 10000);
    expect_error(call, TICKETING_CONNECTION, "no answer");
    answer_inspect(&rig, 1, 1, 2, "a");
    CHECK(tk_is_ready(rig.core) && rig_sent(&rig) == nullptr);
    rig_end(&rig);
}

static bool is_named(const char *name, const char *shown)
{
    char label[TICKETING_LABEL_BYTES], wanted[TICKETING_LABEL_BYTES];
    tk_make_label(name, label);
    snprintf(wanted, sizeof wanted, "%s;c/%s", shown, TICKETING_VERSION);
    return strcmp(label, wanted) == 0;
}

static void labels_are_sanitised_and_validated_as_utf8()
{
    CHECK(is_named("é b\n\xc2\x85", "é b__"));
    /* A cut character, a surrogate, an overlong form, what lies above U+10FFFF, and a cut end. */
    CHECK(is_named("\xe8\xab-\xed\xa0\x80-\xc0\x80-\xf4\x90-\xf0\x9f\x98", "_-___-__-__-_"));
    char label[TICKETING_LABEL_BYTES];
    tk_make_label("請請請請請請請請請請請請請請請請請請請請請請a", label);
    const char *tail = strchr(label, ';');
    CHECK(tk_is_label(label, strlen(label)) && strlen(label) > 61 && (tail - label) % 3 == 0);
    ticketing_error error;
    CHECK(tk_check_label("é b", label, &error) == TICKETING_OK && strcmp(label, "é b") == 0);
    const char *const wrong[] = {"",         "a\tb", "\x7f",
                                 "\xc2\x9f", "\xc3", "請請請請請請請請請請請請請請請請請請請請請請"};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++)
        CHECK(tk_check_label(wrong[i], label, &error) == TICKETING_INVALID_ARGUMENT);
}

int main()
{
    RUN(a_limit_chooses_the_frame_and_survives_a_reconnect);
    RUN(a_server_without_version_5_gets_no_hello);
    RUN(an_error_reply_fails_one_call_and_keeps_the_connection);
    RUN(a_forbidden_renewal_is_logged_once);
    RUN(inspect_describes_each_holder);
    RUN(an_inspect_is_resent_after_a_malformed_reply_and_still_times_out);
    RUN(labels_are_sanitised_and_validated_as_utf8);
    return 0;
}
