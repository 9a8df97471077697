package io.github.ticketingproject.kotlin

import io.github.ticketingproject.AcquireOptions
import kotlinx.coroutines.future.await
import java.util.concurrent.CompletableFuture
import kotlin.time.Duration
import kotlin.time.toJavaDuration

/**
 * Awaits a future. Cancelling the coroutine also cancels the future. If a result arrives despite
 * the cancellation, it is passed to `undo`, because the caller will never receive it.
 */
internal suspend fun <T : Any> CompletableFuture<T>.awaitOrUndo(undo: (T) -> Unit): T {
    var isTaken = false
    try {
        return await().also { isTaken = true }
    } finally {
        if (!isTaken && !cancel(false)) thenAccept(undo)
    }
}

internal fun acquireOptions(
    lease: Duration?,
    waitTimeout: Duration?,
    autoExtend: Boolean?,
): AcquireOptions {
    var options = AcquireOptions()
    if (lease != null) options = options.withLease(lease.toJavaDuration())
    if (waitTimeout == Duration.INFINITE) {
        options = options.withoutWaitTimeout()
    } else if (waitTimeout != null) {
        options = options.withWaitTimeout(waitTimeout.toJavaDuration())
    }
    return if (autoExtend == null) options else options.withAutoExtend(autoExtend)
}

internal fun AcquireOptions.sharing(
    limit: Int?,
    shared: Boolean,
): AcquireOptions = (if (limit == null) this else withLimit(limit)).withShared(shared)
