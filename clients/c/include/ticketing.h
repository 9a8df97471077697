/**
 * @file
 * The C client for Ticketing, a distributed lock server.
 *
 * There are two ways to use a client:
 *
 * - **Blocking**: ticketing_connect(), ticketing_acquire(), ticketing_release() and so on
 *   block until the call completes. Any number of threads may share a client; one waiting
 *   thread does the I/O for all of them.
 * - **In an event loop**: the functions whose names begin with `ticketing_begin_` never wait.
 *   Poll ticketing_descriptor() for ticketing_events_wanted() with a timeout of
 *   ticketing_timeout_ms(), then call ticketing_process(), and collect the completed calls
 *   with ticketing_next_done().
 *
 * A ticket is renewed until you release or free it, or close the client, unless its `auto_extend` is 0.
 * Your event loop renews the tickets that it gets from watched calls. For all others, the client starts
 * a thread. Without that thread, it pings and reconnects only while your program is calling it.
 */
#ifndef TICKETING_H
#define TICKETING_H

#include "ticketing_types.h"

#ifdef __cplusplus
extern "C" {
#endif

/** Marks the symbols that the shared library exports. */
#if defined(__GNUC__)
#define TICKETING_API __attribute__((visibility("default")))
#else
#define TICKETING_API
#endif

/** Marks the calls whose status says whether you hold the lock. From C23 and C++17 on, ignoring it gives a warning. */
#if (defined(__STDC_VERSION__) && __STDC_VERSION__ >= 202311L) || (defined(__cplusplus) && __cplusplus >= 201703L)
#define TICKETING_NODISCARD [[nodiscard]]
#else
#define TICKETING_NODISCARD
#endif

/** The version of this library. */
#define TICKETING_VERSION "1.3.0"

/**
 * Returns the name of a status, such as "timeout" or "held". All Ticketing clients use the same
 * names.
 */
TICKETING_API const char *ticketing_status_name(ticketing_status status);

/**
 * Returns true if a server ended the wait, because the key was held or grants were paused.
 *
 * This is always so for TICKETING_HELD. For TICKETING_TIMEOUT, false means that no server answered
 * in time, so nothing is known about the key. Other errors and NULL give false. Pass the struct that
 * a failed call has filled in, or a copy of the whole struct.
 */
TICKETING_API bool ticketing_error_ended_by_server(const ticketing_error *error);

/**
 * @name Blocking calls
 * These functions block until the call completes.
 * @{
 */

/**
 * Creates a client and connects it.
 *
 * The URL is `ticketing://host:port,host:port`, `ticketings://…` for TLS, or
 * `ticketing+unix:///path`. If it is NULL, the client uses the TICKETING_URL environment variable,
 * falling back to `ticketing://127.0.0.1:5225`. If `options` is NULL, the defaults apply.
 */
TICKETING_API ticketing_status ticketing_connect(const char *url, const ticketing_options *options,
                                                 ticketing_client **client, ticketing_error *error);
/**
 * Like ticketing_connect(), but only checks the options, so it needs no running server. The client
 * connects on first use, and each call waits for the connection within its own time limit.
 */
TICKETING_API ticketing_status ticketing_client_new(const char *url, const ticketing_options *options,
                                                    ticketing_client **client, ticketing_error *error);
/**
 * Acquires a key, waiting if necessary, and returns a ticket. Free the ticket with
 * ticketing_ticket_free().
 */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_acquire(ticketing_client *client, const char *key,
                                                 const ticketing_acquire_options *options, ticketing_ticket **ticket,
                                                 ticketing_error *error);
/** Acquires a key without waiting. Returns TICKETING_HELD if the key is already held. */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_try_acquire(ticketing_client *client, const char *key,
                                                     const ticketing_acquire_options *options,
                                                     ticketing_ticket **ticket, ticketing_error *error);
/**
 * Atomically acquires up to 16 keys as a single ticket. Requests for overlapping sets of keys never
 * deadlock. Keys may contain arbitrary bytes.
 */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_acquire_set(ticketing_client *client, const ticketing_key *keys, size_t count,
                                                     const ticketing_acquire_options *options,
                                                     ticketing_ticket **ticket, ticketing_error *error);
/** Like ticketing_acquire_set(), but does not wait for the keys. */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_try_acquire_set(ticketing_client *client, const ticketing_key *keys,
                                                         size_t count, const ticketing_acquire_options *options,
                                                         ticketing_ticket **ticket, ticketing_error *error);
/**
 * Like ticketing_acquire_set(), but returns TICKETING_CANCELLED once ticketing_cancel() has been
 * called on `canceller`, which may be NULL. The client removes a cancelled call's waiter or ticket
 * as soon as it reaches the server.
 */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_acquire_cancellable(ticketing_client *client, const ticketing_key *keys,
                                                             size_t count, const ticketing_acquire_options *options,
                                                             const ticketing_canceller *canceller,
                                                             ticketing_ticket **ticket, ticketing_error *error);
/**
 * Like ticketing_acquire(), but the ticket tolerates `limit` holders, including itself.
 *
 * A limit of 1 is an exclusive lock, 2 to 65,534 is a semaphore, and TICKETING_SHARED is a reader.
 * Requests are granted in order of arrival. If the holders' limits differ, the smallest applies.
 * Returns TICKETING_INVALID_ARGUMENT for any other limit.
 */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_acquire_limited(ticketing_client *client, const char *key, int64_t limit,
                                                         const ticketing_acquire_options *options,
                                                         ticketing_ticket **ticket, ticketing_error *error);
/** Like ticketing_acquire_limited(), but returns TICKETING_HELD instead of waiting. */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_try_acquire_limited(ticketing_client *client, const char *key, int64_t limit,
                                                             const ticketing_acquire_options *options,
                                                             ticketing_ticket **ticket, ticketing_error *error);
/**
 * Like ticketing_acquire_limited(), for a key of arbitrary bytes, and with a canceller that may be
 * NULL. See ticketing_acquire_cancellable().
 */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_acquire_limited_cancellable(ticketing_client *client, ticketing_key key,
                                                                     int64_t limit,
                                                                     const ticketing_acquire_options *options,
                                                                     const ticketing_canceller *canceller,
                                                                     ticketing_ticket **ticket, ticketing_error *error);
/** Creates a canceller, which any number of this client's calls may share. */
TICKETING_API ticketing_canceller *ticketing_canceller_new(ticketing_client *client);
/** Cancels all present and future calls that use the canceller. Safe in a signal handler. */
TICKETING_API void ticketing_cancel(ticketing_canceller *canceller);
/** Frees a canceller that no call or signal handler uses any more. Does nothing if it is NULL. */
TICKETING_API void ticketing_canceller_free(ticketing_canceller *canceller);
/** Takes over a ticket that another client handed over. The `wait_ms` option is ignored. */
TICKETING_NODISCARD
TICKETING_API ticketing_status ticketing_adopt(ticketing_client *client, const char *reference,
                                               const ticketing_acquire_options *options, ticketing_ticket **ticket,
                                               ticketing_error *error);
/**
 * Finds out who holds a key, and how many wait for it. The answer is only a hint, because it may be
 * out of date when it arrives.
 */
TICKETING_API ticketing_status ticketing_inspect(ticketing_client *client, const char *key,
                                                 ticketing_inspection *inspection, ticketing_error *error);
/** Checks that the server responds. */
TICKETING_API ticketing_status ticketing_ping(ticketing_client *client, ticketing_error *error);
/**
 * Releases the ticket, so that the next waiter gets the key. Repeated calls return the same status.
 * If no reply arrives in time, the release stays queued and the call succeeds.
 */
TICKETING_API ticketing_status ticketing_release(ticketing_ticket *ticket, ticketing_error *error);
/**
 * Extends the lease so that it lasts for the given duration, measured from now. The lease is never
 * shortened.
 */
TICKETING_API ticketing_status ticketing_extend(ticketing_ticket *ticket, int64_t lease_ms, ticketing_error *error);
/**
 * Blocks until the ticket is lost, then returns TICKETING_OK. Returns TICKETING_PENDING if the
 * timeout expires first, and TICKETING_NOT_HELD if the ticket is released or handed over. As with
 * poll(), a negative timeout means no limit.
 */
TICKETING_API ticketing_status ticketing_wait_lost(ticketing_ticket *ticket, int64_t timeout_ms);
/**
 * Runs the client's I/O and timers for `timeout_ms`. Returns early with TICKETING_CLOSED if the
 * client is closed.
 */
TICKETING_API ticketing_status ticketing_run(ticketing_client *client, int64_t timeout_ms);
/**
 * Fails pending calls, marks the client's tickets as lost, and closes its connection. This function
 * returns within about a second, or about five if the program keeps being paused.
 *
 * Holders can release or free their tickets in that second, and the client reconnects if necessary.
 * Any other ticket keeps its key until its lease ends, because its work may still be running, unless
 * `release_on_close` is on. A grant that you haven't taken from its call is released.
 */
TICKETING_API void ticketing_close(ticketing_client *client);
/**
 * Frees the client, closing it first if necessary. It is safe to free its tickets afterwards, but that
 * no longer releases them. Does nothing if `client` is NULL.
 */
TICKETING_API void ticketing_client_free(ticketing_client *client);
/** @} */

/**
 * @name Tickets
 * @{
 */

/**
 * Returns the ticket's first key as a NUL-terminated string, without the client's prefix. The
 * pointer is valid until the ticket is freed.
 */
TICKETING_API const char *ticketing_ticket_key(const ticketing_ticket *ticket);
/** Returns the ticket's keys, sorted bytewise. The array is valid until the ticket is freed. */
TICKETING_API const ticketing_key *ticketing_ticket_keys(const ticketing_ticket *ticket, size_t *count);
/**
 * Returns the fencing token, which increases with every grant. The protected resource should reject
 * any token lower than the highest it has seen. That rule is for exclusive tickets, because the
 * holders of a shared key have different tokens that are all valid.
 *
 * Claim the resource with the token before you read it. Never use the token as an idempotency key.
 */
TICKETING_API uint64_t ticketing_ticket_token(const ticketing_ticket *ticket);
/** Returns the requested lease duration. */
TICKETING_API int64_t ticketing_ticket_lease_ms(const ticketing_ticket *ticket);
/** Returns the time until the ticket expires, or 0 if it is no longer held. */
TICKETING_API int64_t ticketing_ticket_remaining_ms(ticketing_ticket *ticket);
/** Returns the ticket's expiry time as a CLOCK_REALTIME timestamp, in milliseconds. */
TICKETING_API int64_t ticketing_ticket_expires_at_ms(ticketing_ticket *ticket);
/**
 * Returns TICKETING_LOST if the ticket is known to be lost, and TICKETING_OK otherwise. Tickets that
 * are still held when the client closes count as lost. If only the release finds the loss, the
 * release returns TICKETING_LOST and this function still returns TICKETING_OK.
 *
 * If a reconnect or a renewal is due, this function waits for it, because that may reveal a loss. It
 * waits no longer than the time since the previous check, or than the reply timeout. It doesn't wait if
 * another thread of the program runs the client, or if the program has called ticketing_process().
 *
 * In a forked child, a ticket of the parent gives TICKETING_CLOSED, and TICKETING_LOST once the
 * lease that it had at the fork has ended.
 */
TICKETING_API ticketing_status ticketing_ticket_check(ticketing_ticket *ticket, ticketing_error *error);
/**
 * Gives up the ticket so that another client can adopt it. The client stops managing the ticket
 * immediately, without contacting the server, and fills `reference` with a string to pass to
 * ticketing_adopt(). The buffer must hold at least TICKETING_REFERENCE_BYTES bytes.
 */
TICKETING_API ticketing_status ticketing_hand_over(ticketing_ticket *ticket, char *reference, ticketing_error *error);
/**
 * The maximum size of a ticket reference from ticketing_hand_over(), including the terminating NUL.
 */
#define TICKETING_REFERENCE_BYTES 406
/**
 * Frees a ticket. If the ticket is still held, this function releases it without waiting for the
 * server's reply. It waits, for up to a second, only if the connection has been idle or is down and
 * no other call or event loop runs the client. After a wait in vain, the client's tickets are freed
 * without waiting for the next second. Does nothing if `ticket` is NULL.
 *
 * This function can't fail, so call ticketing_release() first to learn of a loss. If you don't, and the
 * client has no `on_log`, the loss is written to standard error.
 */
TICKETING_API void ticketing_ticket_free(ticketing_ticket *ticket);
/** @} */

/**
 * @name Non-blocking calls
 * Each of these functions starts a call. If the function returns TICKETING_OK, either register the
 * call with ticketing_call_watch() or wait for its result with ticketing_call_wait(). Free the call
 * when you are done with it. Host names are resolved with getaddrinfo(), which blocks, so use IP
 * addresses in the URL if your event loop must never block.
 * @{
 */

/**
 * The non-blocking form of ticketing_connect(). You must free the client even if it fails to
 * connect.
 */
TICKETING_API ticketing_status ticketing_begin_connect(const char *url, const ticketing_options *options,
                                                       ticketing_client **client, ticketing_call **call,
                                                       ticketing_error *error);
/** The non-blocking form of ticketing_acquire_set(). */
TICKETING_API ticketing_status ticketing_begin_acquire(ticketing_client *client, const ticketing_key *keys,
                                                       size_t count, const ticketing_acquire_options *options,
                                                       ticketing_call **call, ticketing_error *error);
/** The non-blocking form of ticketing_acquire_limited(). */
TICKETING_API ticketing_status ticketing_begin_acquire_limited(ticketing_client *client, ticketing_key key,
                                                               int64_t limit, const ticketing_acquire_options *options,
                                                               ticketing_call **call, ticketing_error *error);
/** The non-blocking form of ticketing_inspect(). Read the result with ticketing_call_inspection(). */
TICKETING_API ticketing_status ticketing_begin_inspect(ticketing_client *client, ticketing_key key,
                                                       ticketing_call **call, ticketing_error *error);
/** The non-blocking form of ticketing_adopt(). */
TICKETING_API ticketing_status ticketing_begin_adopt(ticketing_client *client, const char *reference,
                                                     const ticketing_acquire_options *options, ticketing_call **call,
                                                     ticketing_error *error);
/** The non-blocking form of ticketing_ping(). */
TICKETING_API ticketing_status ticketing_begin_ping(ticketing_client *client, ticketing_call **call,
                                                    ticketing_error *error);
/**
 * The non-blocking form of ticketing_release(). Cancelling this call does not cancel the release.
 */
TICKETING_API ticketing_status ticketing_begin_release(ticketing_ticket *ticket, ticketing_call **call);
/** The non-blocking form of ticketing_extend(). */
TICKETING_API ticketing_status ticketing_begin_extend(ticketing_ticket *ticket, int64_t lease_ms, ticketing_call **call,
                                                      ticketing_error *error);
/** The non-blocking form of ticketing_wait_lost(). */
TICKETING_API ticketing_status ticketing_begin_wait_lost(ticketing_ticket *ticket, ticketing_call **call);
/** The non-blocking form of ticketing_close(). */
TICKETING_API ticketing_status ticketing_begin_close(ticketing_client *client, ticketing_call **call);

/**
 * Waits for a call to complete and returns its status, or TICKETING_PENDING if the timeout expires
 * first. A timeout of 0 polls without blocking, and -1 waits indefinitely. If the call produced a
 * ticket and `ticket` is not NULL, the ticket is stored in `*ticket`. A timeout doesn't cancel the
 * call, so an acquire can still be granted until you cancel or free it.
 */
TICKETING_API ticketing_status ticketing_call_wait(ticketing_call *call, int64_t timeout_ms, ticketing_ticket **ticket,
                                                   ticketing_error *error);
/**
 * Returns the result of ticketing_begin_inspect(), which is valid until the call is freed. Returns
 * NULL if the call is pending, has failed or is of another kind.
 */
TICKETING_API const ticketing_inspection *ticketing_call_inspection(const ticketing_call *call);
/**
 * Cancels a call immediately. The client removes its waiter or ticket as soon as it reaches the
 * server. This function is safe to call from any thread.
 */
TICKETING_API void ticketing_call_cancel(ticketing_call *call);
/**
 * Registers a call so that ticketing_next_done() returns it once it has completed. Also attaches
 * `data` to the call.
 */
TICKETING_API void ticketing_call_watch(ticketing_call *call, void *data);
/** Returns the `data` pointer that was passed to ticketing_call_watch(). */
TICKETING_API void *ticketing_call_data(const ticketing_call *call);
/**
 * Frees a call, cancelling it if it is still pending. If the call produced a ticket that you never
 * retrieved, the ticket is released. Does nothing if `call` is NULL.
 */
TICKETING_API void ticketing_call_free(ticketing_call *call);

/**
 * Returns the file descriptor to poll, or -1 if there is no connection. The descriptor can change,
 * so fetch it again after each call into the client. A new connection never has the number that
 * this function returned last, so an epoll loop only needs to compare the numbers.
 */
TICKETING_API int ticketing_descriptor(ticketing_client *client);
/** Returns the events to poll for, as a mask of POLLIN and POLLOUT from `poll.h`. */
TICKETING_API short ticketing_events_wanted(ticketing_client *client);
/**
 * Returns how many milliseconds your loop may sleep, or -1 for no limit. Returns 0 if a call
 * registered with ticketing_call_watch() has completed.
 */
TICKETING_API int ticketing_timeout_ms(ticketing_client *client);
/**
 * Performs pending I/O and handles expired deadlines, without waiting. After the first call, the
 * tickets of watched calls start no thread, so your loop must keep turning to renew them.
 */
TICKETING_API void ticketing_process(ticketing_client *client);
/**
 * Returns the next completed call that was registered with ticketing_call_watch(), or NULL if there
 * is none. Call this function in a loop until it returns NULL. Any requests that you start inside
 * that loop are sent in batches.
 */
TICKETING_API ticketing_call *ticketing_next_done(ticketing_client *client);
/** @} */

#ifdef __cplusplus
}
#endif

#endif
