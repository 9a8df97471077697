/* Tests which servers the core accepts, and what it says if it finds none, without any I/O. */
#include "check.h"
#include "rig.h"

#define SINGLE                                                                                                         \
    "it is a single server, but the URL has several endpoints; single servers don't exclude each other's holders, "    \
    "so list only one, or the nodes of one cluster"

/* REQ-SERVICE-SINGLE */
static void two_single_servers_are_both_refused(void)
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
static void a_single_server_is_passed_over_for_a_leader(void)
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

static void a_single_server_may_be_listed_twice(void)
{
    struct rig rig;
    rig_begin_with_url(&rig, "ticketing://10.0.0.1,10.0.0.1:5225");
    rig_offer_welcome(&rig, 3600);
    CHECK(tk_is_ready(rig.core));
    rig_end(&rig);
}

int main(void)
{
    RUN(two_single_servers_are_both_refused);
    RUN(a_single_server_is_passed_over_for_a_leader);
    RUN(a_single_server_may_be_listed_twice);
    return 0;
}
