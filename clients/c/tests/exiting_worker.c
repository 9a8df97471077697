/*
 * A worker that still holds a lock when its pool joins it at exit, or when plugin_host.c unloads it. The pool's
 * handler is registered before main(), as the destructor of a static C++ object is.
 *
 * The variable WORKER has the lease in milliseconds, and any of these words. Its value is also the key.
 *   openssl     the program starts OpenSSL before it creates the client
 *   library     the pool is in another shared library
 *   last        the pool is that of openssl_host.c, which joins the worker after OpenSSL has shut down
 *   brief       the work ends before a renewal is due
 *   reconnects  the connection ends during the exit
 *   loses       the worker expects to be told of a loss at once, instead of keeping its lock
 */
#include "check.h"
#include "pool.h"

#include <dlfcn.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <string.h>
#include <sys/socket.h>
#include <ticketing.h>

[[gnu::visibility("default")]] void use_a_lock(bool closes);
[[gnu::visibility("default")]] void join_worker(void *);

/* C++ registers static destructors with these. Under ThreadSanitizer, dlclose() would miss a handler of atexit(). */
extern void *__dso_handle;
int __cxa_atexit(void (*handler)(void *), void *data, void *library);

static pthread_t worker;
static sem_t has_begun, is_joining;
static bool has_succeeded;

static bool has_word(const char *word) { return strstr(getenv("WORKER"), word) != nullptr; }

static bool learns_of_loss(ticketing_client *client, ticketing_ticket *ticket)
{
    ticketing_client *new_client;
    ticketing_ticket *new_ticket;
    return ticketing_ticket_check(ticket, nullptr) == TICKETING_LOST &&
           ticketing_acquire(client, "next job", nullptr, &new_ticket, nullptr) == TICKETING_CLOSED &&
           ticketing_connect(nullptr, nullptr, &new_client, nullptr) == TICKETING_CLOSED;
}

static bool keeps_lock(ticketing_ticket *ticket)
{
    poll(nullptr, 0, has_word("brief") ? 50 : (int)ticketing_ticket_lease_ms(ticket) * 6 / 5);
    return ticketing_ticket_check(ticket, nullptr) == TICKETING_OK &&
           ticketing_release(ticket, nullptr) == TICKETING_OK;
}

static void *work(void *)
{
    ticketing_client *client;
    ticketing_ticket *ticket;
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS;
    options.lease_ms = atoi(getenv("WORKER"));
    CHECK(ticketing_connect(nullptr, nullptr, &client, nullptr) == TICKETING_OK);
    CHECK(ticketing_acquire(client, getenv("WORKER"), &options, &ticket, nullptr) == TICKETING_OK);
    int connection = ticketing_descriptor(client);
    sem_post(&has_begun);
    sem_wait(&is_joining);
    if (has_word("reconnects"))
        shutdown(connection, SHUT_RDWR);
    has_succeeded = has_word("loses") ? learns_of_loss(client, ticket) : keeps_lock(ticket);
    ticketing_ticket_free(ticket);
    ticketing_client_free(client);
    return nullptr;
}

void join_worker(void *)
{
    sem_post(&is_joining);
    pthread_join(worker, nullptr);
    if (!has_succeeded)
        _Exit(1);
}

[[gnu::constructor]] static void make_pool()
{
    sem_init(&has_begun, 0, 0);
    sem_init(&is_joining, 0, 0);
    if (has_word("library"))
        join_in_library_destructor(join_worker);
    else if (!has_word("last"))
        __cxa_atexit(join_worker, nullptr, &__dso_handle);
}

void use_a_lock(bool)
{
    if (has_word("openssl"))
        CHECK(((int (*)(uint64_t, const void *))dlsym(RTLD_DEFAULT, "OPENSSL_init_ssl"))(0, nullptr) == 1);
    CHECK(pthread_create(&worker, nullptr, work, nullptr) == 0);
    sem_wait(&has_begun);
}

int main() { use_a_lock(true); }
