/* Puts calling threads to sleep. One of them, the pump, does the I/O for all. */
#include "driver.h"

#include "clock.h"

#include <poll.h>
#include <time.h>
#include <unistd.h>

/*
 * Wake up periodically to check the clock. If the machine is suspended, timers may pause while
 * leases keep running, so a long sleep could overshoot the end of a lease.
 */
constexpr int64_t LONGEST_SLEEP_NS = TK_NS_PER_S;

void tk_wake_next_pump(ticketing_client *client)
{
    if (!client->is_pumping && !tk_list_is_empty(&client->waiting))
        pthread_cond_signal(&TK_CONTAINER(client->waiting.next, ticketing_call, waiting)->ended);
}

static bool is_cancelled(const ticketing_call *call)
{
    return call->canceller && atomic_load(&call->canceller->is_cancelled);
}

/* A forked child starts with an empty list, because it has none of the parent's threads. */
static struct tk_list *waiting_for(ticketing_canceller *canceller)
{
    if (canceller->generation != canceller->client->generation)
        tk_list_init(&canceller->waiting);
    canceller->generation = canceller->client->generation;
    return &canceller->waiting;
}

void tk_wake_cancelled(ticketing_client *client)
{
    for (ticketing_canceller *one = atomic_exchange(&client->cancelled, nullptr); one; one = one->next)
        for (struct tk_list *list = waiting_for(one), *node = list->next; node != list; node = node->next)
            pthread_cond_signal(&TK_CONTAINER(node, ticketing_call, cancellable)->ended);
}

static void drain_pipe(ticketing_client *client)
{
    char drained[64];
    tk_disable_thread_cancel(client);
    while (read(client->wake[0], drained, sizeof drained) > 0)
        continue;
    tk_wake_cancelled(client);
}

/* Runs without the lock if pthread_cancel() ends a thread in poll(). */
static void abandon_pump(void *data)
{
    ticketing_client *client = data;
    tk_lock(client);
    client->is_pumping = false;
    client->pump = nullptr;
    tk_wake_next_pump(client);
    tk_unlock(client);
}

static void poll_unlocked(ticketing_client *client, struct pollfd watched[2], int timeout_ms)
{
    pthread_cleanup_push(abandon_pump, client);
    tk_unlock(client);
    poll(watched, 2, timeout_ms);
    tk_lock(client);
    pthread_cleanup_pop(0);
}

/*
 * Waits until the socket is ready or the next deadline is reached, then handles any I/O and expired
 * deadlines.
 */
static void pump(ticketing_client *client, ticketing_call *call, int64_t until_ns)
{
    int64_t now_ns = tk_clock_ns(), due_ns;
    struct pollfd watched[2] = {{.fd = client->wake[0], .events = POLLIN}};
    tk_get_poll_args(client, &watched[1].fd, &watched[1].events, &due_ns);
    until_ns = tk_earlier(tk_earlier(until_ns, due_ns), now_ns + LONGEST_SLEEP_NS);
    client->is_pumping = true;
    client->pump = call;
    client->watched_fd = watched[1].fd;
    client->watched_events = watched[1].events;
    client->watched_until_ns = until_ns;
    poll_unlocked(client, watched,
                  until_ns <= now_ns ? 0 : (int)((until_ns - now_ns + TK_NS_PER_MS - 1) / TK_NS_PER_MS));
    client->is_pumping = false;
    client->pump = nullptr;
    if (watched[0].revents || client->wake[0] < 0)
        drain_pipe(client);
    tk_process(client);
    tk_run_hooks(client);
}

void tk_condition_init(pthread_cond_t *condition)
{
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
#ifndef __APPLE__
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
#endif
    pthread_cond_init(condition, &attributes);
    pthread_condattr_destroy(&attributes);
}

/* If pthread_cancel() unwinds this frame, AddressSanitizer would leave its marks on the stack, and trip on them. */
[[gnu::no_sanitize_address]] void tk_condition_wait(pthread_cond_t *condition, pthread_mutex_t *lock, int64_t until_ns)
{
    if (until_ns == TK_NEVER) {
        pthread_cond_wait(condition, lock);
        return;
    }
    struct timespec until = {0, 0};
#ifndef __APPLE__
    clock_gettime(CLOCK_MONOTONIC, &until);
#endif
    int64_t left_ns = tk_later(0, until_ns - tk_clock_ns()) + until.tv_nsec;
    until.tv_sec += left_ns / TK_NS_PER_S;
    until.tv_nsec = left_ns % TK_NS_PER_S;
#ifdef __APPLE__
    pthread_cond_timedwait_relative_np(condition, lock, &until);
#else
    pthread_cond_timedwait(condition, lock, &until);
#endif
}

/* Runs with the lock if pthread_cancel() ends a thread that waits for the pump. */
static void abandon_wait(void *data)
{
    ticketing_call *call = data;
    tk_list_remove(&call->waiting);
    tk_list_remove(&call->cancellable);
    tk_wake_next_pump(call->client);
    pthread_mutex_unlock(&call->client->lock);
}

/*
 * Waits while another thread does the I/O. Returns when the call completes, or when this thread can
 * take over the I/O.
 */
static void wait_for_pump(ticketing_client *client, ticketing_call *call, int64_t until_ns)
{
    tk_list_append(&client->waiting, &call->waiting);
    if (call->canceller)
        tk_list_append(waiting_for(call->canceller), &call->cancellable);
    pthread_cleanup_push(abandon_wait, call);
    tk_restore_thread_cancel(client);
    tk_condition_wait(&call->ended, &client->lock, until_ns);
    pthread_cleanup_pop(0);
    tk_list_remove(&call->waiting);
    tk_list_remove(&call->cancellable);
}

void tk_wait(ticketing_client *client, ticketing_call *call, int64_t timeout_ms)
{
    int64_t until_ns = TK_NEVER;
    if (timeout_ms >= 0 && timeout_ms < TK_NEVER / TK_NS_PER_MS / 2)
        until_ns = tk_clock_ns() + timeout_ms * TK_NS_PER_MS;
    if (timeout_ms == 0 && !call->call.is_done) {
        tk_process(client);
        tk_look_up(client);
    }
    while (!call->call.is_done && !client->core->is_closed && tk_clock_ns() < until_ns) {
        if (is_cancelled(call)) {
            tk_core_cancel(client->core, &call->call, tk_clock_ns());
            tk_drive(client, tk_clock_ns());
        } else if (client->is_pumping) {
            wait_for_pump(client, call, until_ns);
        } else if (!tk_look_up(client)) {
            pump(client, call, until_ns);
        }
    }
    tk_wake_next_pump(client);
}

static bool is_behind(const struct tk_ticket *ticket)
{
    enum tk_link_state state = ticket->core->link.state;
    return ticket->state == TK_HELD && state != TK_LINK_IDLE && (state != TK_LINK_READY || ticket->extending);
}

void tk_catch_up(ticketing_client *client, const struct tk_ticket *ticket, int64_t until_ns)
{
    if (client->has_loop || !is_behind(ticket))
        return;
    int cancel_state; /* Ticket::lost() is noexcept, and must not be unwound. */
    tk_restore_thread_cancel(client);
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_state);
    while (!client->is_pumping && is_behind(ticket) && tk_clock_ns() < until_ns)
        if (!tk_look_up(client))
            pump(client, nullptr, until_ns);
    tk_wake_next_pump(client);
    tk_restore_thread_cancel(client);
    pthread_setcancelstate(cancel_state, &cancel_state);
}
