package io.github.ticketingproject.adapter

import io.github.ticketingproject.ClientBuilder
import io.github.ticketingproject.Key
import io.github.ticketingproject.Ticket
import io.github.ticketingproject.TicketingClient
import io.github.ticketingproject.TicketingException
import io.github.ticketingproject.kotlin.CoroutineClient
import io.github.ticketingproject.kotlin.CoroutineTicket
import io.github.ticketingproject.kotlin.connect
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.withTimeoutOrNull
import java.time.Duration
import java.util.concurrent.CompletableFuture
import kotlin.jvm.optionals.getOrNull
import kotlin.time.toKotlinDuration

/**
 * Implements `api=async` using the Kotlin client's suspend functions. These wrap the Java client's
 * futures, so both APIs are tested.
 */
class CoroutineApi : Api {
    override fun open(builder: ClientBuilder) = call { builder.connect().java }

    override fun ping(client: TicketingClient) = call { CoroutineClient(client).ping() }

    override fun inspect(
        client: TicketingClient,
        key: String,
    ) = call { CoroutineClient(client).inspect(key) }

    override fun inspectKey(
        client: TicketingClient,
        key: Key,
    ) = call { CoroutineClient(client).inspectKey(key) }

    override fun close(client: TicketingClient) = call { CoroutineClient(client).close() }

    override fun acquire(
        client: TicketingClient,
        key: String,
        fields: Fields,
    ) = call {
        with(fields) {
            CoroutineClient(client).acquire(key, lease, wait, autoExtend, limit, shared).java
        }
    }

    override fun tryAcquire(
        client: TicketingClient,
        key: String,
        fields: Fields,
    ) = call {
        with(fields) {
            CoroutineClient(client).tryAcquire(key, lease, autoExtend, limit, shared)?.java
        }
    }

    override fun acquireSet(
        client: TicketingClient,
        keys: List<String>,
        fields: Fields,
    ) = call {
        fields.refuseSharing()
        CoroutineClient(client).acquireSet(keys, fields.lease, fields.wait, fields.autoExtend).java
    }

    override fun acquireKeys(
        client: TicketingClient,
        keys: List<Key>,
        fields: Fields,
    ) = call {
        with(fields) {
            if (has("keys")) {
                refuseSharing()
                CoroutineClient(client).acquireKeys(keys, lease, wait, autoExtend)
            } else {
                CoroutineClient(client).acquireKey(keys[0], lease, wait, autoExtend, limit, shared)
            }
        }.java
    }

    override fun adopt(
        client: TicketingClient,
        reference: String,
        fields: Fields,
    ) = call {
        CoroutineClient(client).adopt(reference, fields.lease, fields.autoExtend).java
    }

    override fun withTicket(
        client: TicketingClient,
        key: String,
        fields: Fields,
        body: Body,
    ) = call {
        with(fields) {
            CoroutineClient(client).withTicket(key, lease, wait, autoExtend, limit, shared) {
                body.runWith(it)
            }
        }
    }

    override fun hold(
        ticket: Ticket,
        body: Body,
    ) = call {
        CoroutineTicket(ticket).hold { body.runWith(it) }
    }

    override fun release(ticket: Ticket) = call { CoroutineTicket(ticket).release() }

    override fun extend(
        ticket: Ticket,
        lease: Duration,
    ) = call {
        CoroutineTicket(ticket).extend(lease.toKotlinDuration())
    }

    override fun handOver(ticket: Ticket) = CoroutineTicket(ticket).handOver()

    override fun awaitLoss(
        ticket: Ticket,
        timeoutMs: Long,
    ) = call {
        withTimeoutOrNull(timeoutMs) {
            CoroutineTicket(ticket).awaitLoss()
        } != null
    }
}

/**
 * Runs a block in a coroutine and waits for it to finish. Interrupting the thread cancels the
 * coroutine.
 *
 * We don't use `runBlocking` or `async` here, because they would report the call as cancelled even
 * if the block ignored the cancellation or returned a ticket.
 */
private fun <T> call(block: suspend () -> T): T {
    val outcome = CompletableFuture<Result<T>>()
    // Launch the coroutine undispatched, so that calls start in the order they were requested.
    val job =
        CoroutineScope(Dispatchers.Default).launch(start = CoroutineStart.UNDISPATCHED) {
            outcome.complete(runCatching { block() })
        }
    try {
        outcome.get()
    } catch (_: InterruptedException) {
        job.cancel()
    }
    return outcome.join().getOrThrow()
}

private suspend fun Body.runWith(ticket: CoroutineTicket) {
    begin(ticket.java)
    delay(holdMs())
    end()
}

private val Fields.lease get() = Options.duration(this, "lease").getOrNull()?.toKotlinDuration()
private val Fields.wait get() = Options.duration(this, "wait").getOrNull()?.toKotlinDuration()
private val Fields.autoExtend get() = if (has("auto_extend")) flag("auto_extend") else null
private val Fields.limit get() = if (has("limit")) Options.limit(this) else null
private val Fields.shared get() = flag("shared")

/** The calls for sets have no parameters for a limit or for sharing. */
private fun Fields.refuseSharing() {
    if (limit != null || shared) {
        throw TicketingException(TicketingException.Kind.INVALID_ARGUMENT, "a set is exclusive")
    }
}
