package io.github.ticketingproject.kotlin

import io.github.ticketingproject.ClientBuilder
import io.github.ticketingproject.Inspection
import io.github.ticketingproject.Key
import io.github.ticketingproject.Ticket
import io.github.ticketingproject.TicketingClient
import io.github.ticketingproject.TicketingException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.future.await
import kotlinx.coroutines.withContext
import java.util.concurrent.CompletableFuture
import kotlin.jvm.optionals.getOrNull
import kotlin.time.Duration

/**
 * Creates and connects a client.
 *
 * @param url the server URL. Defaults to `TICKETING_URL`, falling back to
 *   `ticketing://127.0.0.1:5225`
 * @param options sets other options, such as `secret("…")`
 */
public suspend fun connect(
    url: String? = null,
    options: ClientBuilder.() -> Unit = {},
): CoroutineClient {
    val builder = TicketingClient.builder()
    if (url != null) builder.url(url)
    return builder.apply(options).connect()
}

/** Builds and connects a client. */
public suspend fun ClientBuilder.connect(): CoroutineClient =
    CoroutineClient(
        buildAsync().awaitOrUndo {
            it.closeAsync()
        },
    )

/**
 * A client with a coroutine API. Any number of coroutines can use it concurrently over a single
 * connection.
 *
 * The client removes a cancelled call's waiter or ticket as soon as it reaches the server. Every
 * error is a `TicketingException`.
 *
 * @property java the underlying Java client, which you can replace with a `FakeClient` in tests
 */
public class CoroutineClient(
    public val java: TicketingClient,
) {
    /**
     * Acquires a key, runs the body, and releases the ticket.
     *
     * If the ticket is lost, the body is cancelled and the call fails with a `LOST` error. If the
     * body throws an exception of its own, you get that exception instead. Cancelling the calling
     * coroutine cancels the body and releases the ticket.
     *
     * @param lease how soon the key is free after the program dies or is cut off. Defaults to 30
     *   seconds
     * @param waitTimeout how long to wait for the key; 0 means no waiting. By default, there is no
     *   limit
     * @param autoExtend whether to renew the lease until the body finishes. Defaults to true. With
     *   false, the lease is fixed
     * @param limit how many tickets may hold the key at once, from 1 to 65,534
     * @param shared whether to hold the key together with other readers; a plain acquire is the
     *   writer. A reader has no limit
     */
    public suspend fun <T> withTicket(
        key: String,
        lease: Duration? = null,
        waitTimeout: Duration? = null,
        autoExtend: Boolean? = null,
        limit: Int? = null,
        shared: Boolean = false,
        body: suspend CoroutineScope.(CoroutineTicket) -> T,
    ): T = acquire(key, lease, waitTimeout, autoExtend, limit, shared).hold(body)

    /**
     * Acquires a key, waiting if necessary, and returns a ticket, which you must release. The
     * options are the same as for [withTicket].
     */
    public suspend fun acquire(
        key: String,
        lease: Duration? = null,
        waitTimeout: Duration? = null,
        autoExtend: Boolean? = null,
        limit: Int? = null,
        shared: Boolean = false,
    ): CoroutineTicket = acquireKey(Key.of(key), lease, waitTimeout, autoExtend, limit, shared)

    /** Like [acquire], but for a binary key. */
    public suspend fun acquireKey(
        key: Key,
        lease: Duration? = null,
        waitTimeout: Duration? = null,
        autoExtend: Boolean? = null,
        limit: Int? = null,
        shared: Boolean = false,
    ): CoroutineTicket {
        val options = acquireOptions(lease, waitTimeout, autoExtend).sharing(limit, shared)
        return java.acquireKeysAsync(listOf(key), options).ticket()
    }

    /** Atomically acquires up to 16 keys as a single ticket. Overlapping sets never deadlock. */
    public suspend fun acquireSet(
        keys: Collection<String>,
        lease: Duration? = null,
        waitTimeout: Duration? = null,
        autoExtend: Boolean? = null,
    ): CoroutineTicket = acquireKeys(keys.map(Key::of), lease, waitTimeout, autoExtend)

    /** Like [acquireSet], but for binary keys. */
    public suspend fun acquireKeys(
        keys: Collection<Key>,
        lease: Duration? = null,
        waitTimeout: Duration? = null,
        autoExtend: Boolean? = null,
    ): CoroutineTicket =
        java.acquireKeysAsync(keys, acquireOptions(lease, waitTimeout, autoExtend)).ticket()

    /** Like [acquire], but returns null instead of waiting for the key. */
    public suspend fun tryAcquire(
        key: String,
        lease: Duration? = null,
        autoExtend: Boolean? = null,
        limit: Int? = null,
        shared: Boolean = false,
    ): CoroutineTicket? =
        java
            .tryAcquireAsync(key, acquireOptions(lease, null, autoExtend).sharing(limit, shared))
            .awaitOrUndo { it.ifPresent(Ticket::releaseAsync) }
            .getOrNull()
            ?.let(::CoroutineTicket)

    /**
     * Like [acquire], but returns null if a server ends the wait after [waitTimeout]. If no server
     * answers, the call fails with a `TIMEOUT` error, or with `CONNECTION` if [waitTimeout] is 0.
     */
    public suspend fun acquireOrNull(
        key: String,
        waitTimeout: Duration,
        lease: Duration? = null,
        autoExtend: Boolean? = null,
        limit: Int? = null,
        shared: Boolean = false,
    ): CoroutineTicket? =
        try {
            acquire(key, lease, waitTimeout, autoExtend, limit, shared)
        } catch (e: TicketingException) {
            if (e.endedByServer()) null else throw e
        }

    /** Takes ownership of a ticket handed over by another client, and extends its lease. */
    public suspend fun adopt(
        reference: String,
        lease: Duration? = null,
        autoExtend: Boolean? = null,
    ): CoroutineTicket =
        java.adoptAsync(reference, acquireOptions(lease, null, autoExtend)).ticket()

    /** Reports who holds a key and how many wait for it. */
    public suspend fun inspect(key: String): Inspection = inspectKey(Key.of(key))

    /** Like [inspect], but for a binary key. */
    public suspend fun inspectKey(key: Key): Inspection = java.inspectKeyAsync(key).await()

    /** Checks that the server responds. */
    public suspend fun ping() {
        java.pingAsync().await()
    }

    /**
     * Closes the client, as [TicketingClient.close] does. That cancels the blocks of [withTicket],
     * and those that end within a second release their keys. Closing completes even if the
     * coroutine is cancelled.
     */
    public suspend fun close() {
        withContext(NonCancellable) { java.closeAsync().await() }
    }
}

private suspend fun CompletableFuture<Ticket>.ticket() =
    CoroutineTicket(
        awaitOrUndo {
            it.releaseAsync()
        },
    )
