/* Runs five jobs from an event loop, at most two at a time. */
#include <poll.h>
#include <stdio.h>
#include <ticketing.h>

static int jobs_left = 5;
static int exit_code = 0;

static void finish(ticketing_call *call)
{
    ticketing_ticket *ticket = NULL;
    ticketing_error error;
    if (ticketing_call_wait(call, 0, &ticket, &error)) {
        fprintf(stderr, "%s\n", error.text);
        exit_code = 1; /* exit() would leave the other jobs' tickets held. */
    } else {
        printf("I hold %s with token %llu\n", ticketing_ticket_key(ticket),
               (unsigned long long)ticketing_ticket_token(ticket));
        ticketing_ticket_free(ticket); /* This releases it. */
    }
    ticketing_call_free(call);
    jobs_left--;
}

static ticketing_status begin_jobs(ticketing_client *client, ticketing_error *error)
{
    const ticketing_key key = {"converter", 9};
    for (int job = 0; job < jobs_left; job++) {
        ticketing_call *call;
        if (ticketing_begin_acquire_limited(client, key, 2, NULL, &call, error))
            return error->status;
        ticketing_call_watch(call, NULL);
    }
    return TICKETING_OK;
}

int main(void)
{
    ticketing_client *client = NULL;
    ticketing_error error;

    if (ticketing_connect(NULL, NULL, &client, &error) || begin_jobs(client, &error)) {
        fprintf(stderr, "%s\n", error.text);
        ticketing_client_free(client);
        return 1;
    }
    while (jobs_left > 0) {
        struct pollfd watched = {ticketing_descriptor(client), ticketing_events_wanted(client), 0};
        poll(&watched, 1, ticketing_timeout_ms(client));
        ticketing_process(client);
        for (ticketing_call *call; (call = ticketing_next_done(client));)
            finish(call); /* ticketing_call_wait(call, 0, &ticket, &error), then ticketing_call_free(call) */
    }
    ticketing_client_free(client);
    return exit_code;
}
