/* Benchmarks the C client against hiredis. See ../README.md for arguments and output. */
#include <hiredis/hiredis.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <ticketing.h>
#include <time.h>

constexpr int CALLERS_MAX = 64;
constexpr int PAIRS_MAX = 1 << 23;

#define LEASE_MS "60000"

/* A benchmark worker that repeatedly acquires and releases its own key. */
struct caller {
    char key[32];
    ticketing_ticket *ticket; /* while it is being released */
    int is_unlocking;
    double began_s; /* of the current pair */
};

struct run {
    struct caller callers[CALLERS_MAX];
    int count;
    const char *unlock; /* the format of the Redis command */
    float *times_us;    /* the latency of each pair */
    double until_s;
    double work_s; /* before each call */
    long pairs;
    int active; /* callers waiting for a reply */
};

static void check(int is_right, const char *what)
{
    if (is_right)
        return;
    fprintf(stderr, "%s\n", what);
    exit(1);
}

static double seconds_of(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void work(const struct run *run)
{
    if (run->work_s == 0)
        return;
    double until_s = seconds_of(CLOCK_MONOTONIC) + run->work_s;
    while (seconds_of(CLOCK_MONOTONIC) < until_s)
        continue;
}

/* Records the end of a caller's pair, and returns whether the caller should begin another. */
static int count_pair(struct run *run, struct caller *caller)
{
    double now_s = seconds_of(CLOCK_MONOTONIC);
    run->times_us[run->pairs++] = (float)((now_s - caller->began_s) * 1e6);
    caller->began_s = now_s;
    return now_s < run->until_s && run->pairs < PAIRS_MAX - CALLERS_MAX;
}

/* The Ticketing benchmark, which drives the client from an event loop. */

static void acquire(ticketing_client *client, struct run *run, struct caller *caller)
{
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS;
    ticketing_key key = {caller->key, strlen(caller->key)};
    ticketing_call *call;
    ticketing_error error;
    options.lease_ms = atoi(LEASE_MS);
    work(run);
    check(ticketing_begin_acquire(client, &key, 1, &options, &call, &error) == TICKETING_OK, "begin_acquire failed");
    ticketing_call_watch(call, caller);
    run->active++;
}

static void answered(ticketing_client *client, struct run *run, ticketing_call *call)
{
    struct caller *caller = ticketing_call_data(call);
    ticketing_ticket *ticket = nullptr;
    ticketing_error error;
    if (ticketing_call_wait(call, 0, &ticket, &error) != TICKETING_OK)
        check(0, error.text);
    ticketing_call_free(call);
    run->active--;
    if (ticket) {
        caller->ticket = ticket;
        work(run);
        ticketing_begin_release(ticket, &call);
        ticketing_call_watch(call, caller);
        run->active++;
        return;
    }
    ticketing_ticket_free(caller->ticket);
    if (count_pair(run, caller))
        acquire(client, run, caller);
}

static void ours(void *client, struct run *run)
{
    for (int i = 0; i < run->count; i++)
        acquire(client, run, &run->callers[i]);
    while (run->active > 0) {
        struct pollfd descriptor = {ticketing_descriptor(client), ticketing_events_wanted(client), 0};
        poll(&descriptor, 1, ticketing_timeout_ms(client));
        ticketing_process(client);
        for (ticketing_call *call; (call = ticketing_next_done(client));)
            answered(client, run, call);
    }
}

/* The hiredis benchmark. All callers share one pipeline, and replies arrive in command order. */

static void lock(redisContext *redis, const struct run *run, struct caller *caller)
{
    work(run);
    caller->is_unlocking = 0;
    redisAppendCommand(redis, "SET %s %s NX PX " LEASE_MS, caller->key, caller->key);
}

static void theirs(void *redis, struct run *run)
{
    struct caller *line[CALLERS_MAX];
    for (run->active = 0; run->active < run->count; run->active++)
        lock(redis, run, line[run->active] = &run->callers[run->active]);
    for (int next = 0; run->active > 0; next = (next + 1) % run->count) {
        struct caller *caller = line[next];
        redisReply *reply;
        if (caller == nullptr)
            continue;
        check(redisGetReply(redis, (void **)&reply) == REDIS_OK, "no reply from Redis");
        if (caller->is_unlocking) {
            check(reply->type == REDIS_REPLY_INTEGER && reply->integer == 1, "the key was not deleted");
            if (count_pair(run, caller)) {
                lock(redis, run, caller);
            } else {
                line[next] = nullptr;
                run->active--;
            }
        } else {
            check(reply->type == REDIS_REPLY_STATUS, "the key was not free");
            caller->is_unlocking = 1;
            work(run);
            redisAppendCommand(redis, run->unlock, caller->key, caller->key);
        }
        freeReplyObject(reply);
    }
}

static int ascending(const void *one, const void *other)
{
    float first = *(const float *)one, second = *(const float *)other;
    return (first > second) - (first < second);
}

static void measure(const char *side, void (*job)(void *, struct run *), void *client, struct run run, double seconds,
                    int is_printed)
{
    double start_s = seconds_of(CLOCK_MONOTONIC), cpu_s = seconds_of(CLOCK_PROCESS_CPUTIME_ID);
    run.until_s = start_s + seconds;
    for (int i = 0; i < run.count; i++) {
        snprintf(run.callers[i].key, sizeof run.callers[i].key, "orders/%d", i);
        run.callers[i].began_s = start_s;
    }
    job(client, &run);
    double per_s = run.pairs / (seconds_of(CLOCK_MONOTONIC) - start_s);
    double cpu_us = (seconds_of(CLOCK_PROCESS_CPUTIME_ID) - cpu_s) / run.pairs * 1e6;
    qsort(run.times_us, run.pairs, sizeof(float), ascending);
    if (is_printed)
        printf("%s %.0f %.2f %.1f %.1f\n", side, per_s, cpu_us, run.times_us[run.pairs / 2],
               run.times_us[run.pairs * 99 / 100]);
    fflush(stdout);
}

int main(int count, char **arguments)
{
    ticketing_client *client;
    ticketing_error error;
    check(count == 8, "arguments: URL REDIS_PORT ROUNDS SECONDS CALLERS UNLOCK WORK");
    if (ticketing_connect(arguments[1], nullptr, &client, &error) != TICKETING_OK)
        check(0, error.text);
    redisContext *redis = redisConnect("127.0.0.1", atoi(arguments[2]));
    check(redis && !redis->err, "Redis can't be reached");
    struct run run = {.count = atoi(arguments[5]), .times_us = calloc(PAIRS_MAX, sizeof(float))};
    check(run.count > 0 && run.count <= CALLERS_MAX, "CALLERS must be 1 to 64");
    check(run.times_us != nullptr, "out of memory");
    run.work_s = atof(arguments[7]);
    run.unlock = strcmp(arguments[6], "DELEX") == 0 ? "DELEX %s IFEQ %s" : "DELIFEQ %s %s";
    for (int round = 0; round <= atoi(arguments[3]); round++) { /* Round 0 is a warm-up. */
        measure("ticketing", ours, client, run, atof(arguments[4]), round > 0);
        measure("hiredis", theirs, redis, run, atof(arguments[4]), round > 0);
    }
    free(run.times_us);
    redisFree(redis);
    ticketing_client_free(client);
    return 0;
}
