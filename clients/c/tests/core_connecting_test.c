/* Tests which servers the core accepts, and what it says if it finds none, without any I/O. */
#include "../src/driver.h"
#include "check.h"
#include "rig.h"

#define SINGLE                                                                                                         \
    "it is a single server, but the URL has several endpoints; single servers don't exclude each other's holders, "    \
    "so list only one, or the nodes of one cluster"

#define UNSET "; TICKETING_URL is unset, so the client tried the default address"

/* REQ-SERVICE-SINGLE */
static void two_single_servers_are_both_refused()
{
    struct rig rig;
    rig_begin_with_url(&rig, "ticketing://10.0.0.1,10.0.0.2");
    for (int i = 0; i < 2; i++) {
        rig_offer_welcome(&rig, 3600);
        CHECK(!tk_is_ready(rig.core));
    }
    const ticketing_error *failure = &rig.core->round_failure;
    CHECK(failure->status == TICKETING_CONNECTION);
    CHECK(strstr(failure->text, "10.0.0.1:5225: " SINGLE) && strstr(failure->text, "10.0.0.2:5225: " SINGLE));
    rig_end(&rig);
}

/* REQ-SERVICE-SINGLE */
static void a_single_server_is_passed_over_for_a_leader()
{
    struct rig rig;
    rig_begin_with_url(&rig, "ticketing://10.0.0.1,10.0.0.2");
    rig_offer_welcome(&rig, 3600);
    CHECK(!tk_is_ready(rig.core));
    rig.role = TICKETING_ROLE_LEADER;
    rig_welcome(&rig, 3600);
    CHECK(strcmp(rig.core->link.endpoint.host, "10.0.0.2") == 0);
    rig_end(&rig);
}

static void a_single_server_may_be_listed_twice()
{
    struct rig rig;
    rig_begin_with_url(&rig, "ticketing://10.0.0.1,10.0.0.1:5225");
    rig_offer_welcome(&rig, 3600);
    CHECK(tk_is_ready(rig.core));
    rig_end(&rig);
}

/* Makes a client that never dials, and returns whether it has fallen back on the default address. */
static bool uses_default_url(const char *url)
{
    ticketing_client *client;
    CHECK(ticketing_client_new(url, nullptr, &client, nullptr) == TICKETING_OK);
    bool is_default = client->settings.uses_default_url;
    ticketing_client_free(client);
    return is_default;
}

/* REQ-URL-DEFAULT */
static void the_default_address_needs_both_the_url_and_the_variable_unset()
{
    setenv("TICKETING_URL", "ticketing://127.0.0.1", 1);
    CHECK(!uses_default_url(nullptr));
    setenv("TICKETING_URL", " ", 1);
    CHECK(uses_default_url(nullptr) && !uses_default_url("ticketing://127.0.0.1"));
}

static void fail_attempt(struct rig *rig, ticketing_status status)
{
    ticketing_error refused = tk_error(status, "refused");
    tk_core_disconnected(rig->core, &rig->core->link, &refused, rig->now_ns);
}

/* REQ-URL-UNSET */
static void a_failure_to_open_says_that_the_url_is_unset()
{
    static const struct {
        bool is_default;
        ticketing_status status;
        const char *text;
    } cases[] = {{true, TICKETING_CONNECTION, "no server could be reached: 10.0.0.1:5225: refused" UNSET},
                 {true, TICKETING_AUTH, "no server accepted this client: 10.0.0.1:5225: refused" UNSET},
                 {false, TICKETING_CONNECTION, "no server could be reached: 10.0.0.1:5225: refused"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct rig rig;
        struct tk_call *opening = rig_call();
        rig_begin(&rig);
        rig.settings.uses_default_url = cases[i].is_default;
        tk_core_open(rig.core, opening, rig.now_ns);
        fail_attempt(&rig, cases[i].status);
        CHECK(opening->error.status == cases[i].status && strcmp(opening->error.text, cases[i].text) == 0);
        rig_free(opening);
        rig_end(&rig);
    }
}

/* REQ-URL-UNSET */
static void a_call_says_that_the_url_is_unset_only_before_the_first_connection()
{
    for (int has_connected = 0; has_connected <= 1; has_connected++) {
        struct rig rig;
        rig_begin(&rig);
        rig.settings.uses_default_url = true;
        if (has_connected)
            rig_welcome(&rig, 3600);
        struct tk_call *call = rig_inspect(&rig, "k");
        for (int ms = 0; ms < 10000; ms += 50) {
            fail_attempt(&rig, TICKETING_CONNECTION);
            rig_advance(&rig, 50);
        }
        CHECK(call->error.status == TICKETING_CONNECTION && strstr(call->error.text, "refused"));
        CHECK((strstr(call->error.text, UNSET) == nullptr) == has_connected);
        rig_free(call);
        rig_end(&rig);
    }
}

int main()
{
    RUN(two_single_servers_are_both_refused);
    RUN(a_single_server_is_passed_over_for_a_leader);
    RUN(a_single_server_may_be_listed_twice);
    RUN(the_default_address_needs_both_the_url_and_the_variable_unset);
    RUN(a_failure_to_open_says_that_the_url_is_unset);
    RUN(a_call_says_that_the_url_is_unset_only_before_the_first_connection);
    return 0;
}
