package io.github.ticketingproject.kotlin

import io.github.ticketingproject.AcquireOptions
import io.github.ticketingproject.Key
import io.github.ticketingproject.LostReason
import io.github.ticketingproject.Ticket
import io.github.ticketingproject.TicketingClient
import io.github.ticketingproject.TicketingException
import io.github.ticketingproject.TicketingException.Kind
import io.github.ticketingproject.testing.FakeClient
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.runInterruptible
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertInstanceOf
import org.junit.jupiter.api.Assertions.assertNotNull
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import java.util.Optional
import java.util.concurrent.CompletableFuture
import java.util.concurrent.CountDownLatch
import kotlin.time.Duration
import kotlin.time.Duration.Companion.seconds

private const val TOKEN = 1_800_000_000_000_000_001uL

/** Tests the coroutine wrapper on top of a fake Java client. */
class CoroutineClientTest {
    private val fake = FakeClient()
    private val client = CoroutineClient(fake)

    @Test
    fun `a body holds the ticket, and its value is returned`() =
        runBlocking<Unit> {
            val value =
                client.withTicket("a") { ticket ->
                    assertNull(client.tryAcquire("a"))
                    assertNull(client.acquireOrNull("a", 1.seconds))
                    assertEquals(listOf("a"), ticket.keys)
                    assertEquals(TOKEN, ticket.token)
                    7
                }
            assertEquals(7, value)
            assertFalse(fake.tickets().single().isHeld)
        }

    @Test
    fun `every form of acquire takes a limit and can share`() =
        runBlocking<Unit> {
            client.withTicket("a", limit = 4) {
                client.acquire("a", shared = true)
                assertNotNull(client.tryAcquire("a", limit = 5))
                assertNotNull(client.acquireOrNull("a", 1.seconds, shared = true))
                assertNull(client.tryAcquire("a", shared = true))
                val holders = client.inspect("a").holders
                assertEquals(listOf(4, 0, 5, 0), holders.map { it.limit.orElse(0) })
            }
            val error = assertThrows<TicketingException> { client.acquire("b", limit = 0) }
            assertEquals(Kind.INVALID_ARGUMENT, error.kind())
        }

    /** REQ-ERROR-OUTAGE */
    @Test
    fun `a timed try fails if no server answers`() =
        runBlocking<Unit> {
            val outage = TicketingException(Kind.TIMEOUT, "no server answered")
            val away =
                object : TicketingClient by fake {
                    override fun acquireKeysAsync(
                        keys: Collection<Key>,
                        options: AcquireOptions,
                    ) = CompletableFuture.failedFuture<Ticket>(outage)
                }
            val error =
                assertThrows<TicketingException> {
                    CoroutineClient(away).acquireOrNull("a", 1.seconds)
                }
            assertEquals(Kind.TIMEOUT, error.kind())
        }

    /** REQ-SCOPE-CANCELBODY: the README's pattern for blocking work. */
    @Test
    fun `blocking work is interrupted, and ends before the release`() =
        runBlocking<Unit> {
            for (isLost in listOf(false, true)) {
                val started = CompletableDeferred<Unit>()
                var wasHeldAtTheEnd: Boolean? = null
                val job =
                    async {
                        runCatching {
                            client.withTicket("a") {
                                runInterruptible(Dispatchers.IO) {
                                    started.complete(Unit)
                                    assertThrows<InterruptedException> { CountDownLatch(1).await() }
                                    wasHeldAtTheEnd = fake.tickets().last().isHeld
                                }
                            }
                        }
                    }
                started.await()
                if (isLost) fake.tickets().last().lose(LostReason.OPERATOR) else job.cancel()
                job.join()
                assertEquals(!isLost, wasHeldAtTheEnd)
                assertFalse(fake.tickets().last().isHeld)
                if (isLost) {
                    assertInstanceOf(
                        TicketingException::class.java,
                        job.await().exceptionOrNull(),
                    )
                }
            }
        }

    @Test
    fun `a loss cancels the body`() =
        runBlocking<Unit> {
            var cause: Throwable? = null
            val error =
                assertThrows<TicketingException> {
                    client.withTicket("a") {
                        fake.tickets().single().lose(LostReason.OPERATOR)
                        try {
                            awaitCancellation()
                        } catch (e: CancellationException) {
                            cause = e
                            throw e
                        }
                    }
                }
            assertEquals(Kind.LOST to LostReason.OPERATOR, error.kind() to error.lostReason().get())
            assertInstanceOf(CancellationException::class.java, error.cause)
            assertNotNull(cause)
        }

    @Test
    fun `the error and the cancellation name the cause of an expiry`() =
        runBlocking<Unit> {
            val ticket =
                object : Ticket by fake.acquire("a") {
                    override fun lostCause() = Optional.of("the cause")
                }
            val error = expireDuringBody(ticket)
            assertEquals(
                "the ticket for [a] with token $TOKEN is lost (EXPIRED): the cause",
                error.message,
            )
            assertEquals("the ticket is lost: the cause", error.cause?.message)
        }

    @Test
    fun `a mock's expiry has no cause`() =
        runBlocking<Unit> {
            val error = expireDuringBody(fake.acquire("a"))
            assertEquals("the ticket for [a] with token $TOKEN is lost (EXPIRED)", error.message)
        }

    private suspend fun expireDuringBody(ticket: Ticket) =
        assertThrows<TicketingException> {
            CoroutineTicket(ticket).hold {
                fake.tickets().single().lose(LostReason.EXPIRED)
                awaitCancellation()
            }
        }

    @Test
    fun `an error of the body takes precedence over a loss`() =
        runBlocking<Unit> {
            val error =
                assertThrows<IllegalStateException> {
                    client.withTicket<Unit>("a") {
                        fake.tickets().single().lose(LostReason.OPERATOR)
                        throw IllegalStateException("the body's own")
                    }
                }
            assertEquals("the body's own", error.message)
            assertFalse(fake.tickets().single().isHeld)
        }

    @Test
    fun `a cancelled caller cancels the body and releases the ticket`() =
        runBlocking<Unit> {
            val started = CompletableDeferred<Unit>()
            val caller =
                launch {
                    client.withTicket("a") {
                        started.complete(Unit)
                        awaitCancellation()
                    }
                }
            started.await()
            caller.cancelAndJoin()
            assertFalse(fake.tickets().single().isHeld)
        }

    /**
     * Tests that a ticket is released if the grant arrives just as the calling coroutine is
     * cancelled.
     */
    @Test
    fun `a ticket that nobody takes is released`() =
        runBlocking<Unit> {
            val future = CompletableFuture<Ticket>()
            val slow =
                object : TicketingClient by fake {
                    override fun acquireKeysAsync(
                        keys: Collection<Key>,
                        options: AcquireOptions,
                    ) = future
                }
            val caller =
                async(start = CoroutineStart.UNDISPATCHED) { CoroutineClient(slow).acquire("a") }
            future.complete(fake.acquire("a"))
            caller.cancelAndJoin()
            assertFalse(fake.tickets().single().isHeld)
            val waiting = CompletableFuture<Ticket>()
            val waiter =
                launch(start = CoroutineStart.UNDISPATCHED) { waiting.awaitOrUndo { it.release() } }
            waiter.cancelAndJoin()
            assertTrue(waiting.isCancelled)
        }

    @Test
    fun `options are converted to Java options`() {
        val options = acquireOptions(5.seconds, Duration.INFINITE, true)
        assertEquals(
            "AcquireOptions[lease=Optional[PT5S], waitTimeout=Optional.empty, autoExtend=Optional[true]]",
            "$options",
        )
    }

    @Test
    fun `connecting without a server throws a connection error`() {
        val error =
            assertThrows<TicketingException> {
                runBlocking { connect("ticketing://127.0.0.1:1") { name("test") } }
            }
        assertEquals(Kind.CONNECTION, error.kind())
    }
}
