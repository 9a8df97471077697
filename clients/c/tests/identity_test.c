/* REQ-BYTES-COPIES: tests the client id in the hellos of cores that have drawn the same random number. */
#include "../src/driver.h"
#include "check.h"
#include "rig.h"

#include <sys/wait.h>
#include <unistd.h>

constexpr uint64_t RANDOM = 0xf0f0f0f0f0f0f0f0;

/* Connects a core to a leader whose greeting ends with `nonce`. */
static void begin(struct rig *rig, bool is_random, uint64_t nonce)
{
    rig_begin(rig);
    rig->settings.client_id = RANDOM;
    rig->settings.has_random_id = is_random;
    rig->role = TICKETING_ROLE_LEADER;
    rig->nonce = nonce;
    rig_welcome(rig, 2);
}

static uint64_t first_id(bool is_random, uint64_t nonce)
{
    struct rig rig;
    begin(&rig, is_random, nonce);
    rig_end(&rig);
    return rig.client_id;
}

static void copies_that_get_different_greetings_send_different_ids()
{
    CHECK(first_id(true, UINT64_C(0x8102030405060708)) == UINT64_C(0x71f2f3f4f5f6f7f8));
    CHECK(first_id(true, 1) == UINT64_C(0xf0f0f0f0f0f0f0f1));
}

static void a_given_id_is_sent_unchanged() { CHECK(first_id(false, 1) == RANDOM); }

static void the_scout_and_later_connections_keep_the_id()
{
    struct rig rig;
    begin(&rig, true, 1);
    rig_advance(&rig, 2000);
    rig_advance(&rig, 1000);
    uint8_t greeting[TICKETING_GREETING_BYTES] = {'T', 'I', 'C', 'K', 'E', 'T', 4, 5, TICKETING_MODE_CLUSTER, 1};
    uint8_t hello[TK_HELLO_BYTES_MAX];
    greeting[sizeof greeting - 1] = 2;
    tk_core_receive(rig.core, &rig.core->scout, greeting, sizeof greeting, rig.now_ns);
    CHECK(tk_core_output(rig.core, &rig.core->scout, hello, sizeof hello, rig.now_ns) > 0);
    CHECK(hello[0] == TICKETING_OP_HELLO && hello_frame_client_id(hello) == (RANDOM ^ 1));
    ticketing_error error = tk_error(TICKETING_CONNECTION, "closed");
    tk_core_disconnected(rig.core, &rig.core->link, &error, rig.now_ns);
    rig_advance(&rig, 200);
    rig.nonce = 4;
    rig_welcome(&rig, 2);
    CHECK(rig.client_id == (RANDOM ^ 1));
    rig_end(&rig);
}

static bool has_random_id(ticketing_client *client)
{
    tk_enter(client);
    bool is_random = client->core->settings->has_random_id;
    tk_leave(client);
    return is_random;
}

static void an_id_is_random_unless_it_was_given_in_this_process()
{
    const uint64_t id = 42;
    ticketing_options options = TICKETING_OPTIONS;
    ticketing_client *drawn, *given;
    CHECK(ticketing_client_new("ticketing://127.0.0.1:1", &options, &drawn, nullptr) == TICKETING_OK);
    options.client_id = &id;
    CHECK(ticketing_client_new("ticketing://127.0.0.1:1", &options, &given, nullptr) == TICKETING_OK);
    CHECK(has_random_id(drawn) && !has_random_id(given));
    pid_t child = fork();
    if (child == 0)
        _exit(has_random_id(given) ? 0 : 1);
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    ticketing_client_free(drawn);
    ticketing_client_free(given);
}

int main()
{
    RUN(copies_that_get_different_greetings_send_different_ids);
    RUN(a_given_id_is_sent_unchanged);
    RUN(the_scout_and_later_connections_keep_the_id);
    RUN(an_id_is_random_unless_it_was_given_in_this_process);
    return 0;
}
