package io.github.ticketingproject;

import java.util.Optional;

/**
 * The exception thrown for all client errors. Identify an error by its {@link #kind()}, never by
 * its message.
 *
 * <p>{@link #getCause()} returns the underlying error, such as a {@link java.net.ConnectException}.
 */
public class TicketingException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    /** The error categories. All Ticketing clients use the same names. */
    public enum Kind {
        /** The wait timed out before the key was granted. Nothing was acquired. */
        TIMEOUT,
        /** The key is not available, and the caller chose not to wait. */
        HELD,
        /**
         * The client's secret does not match the server's, or the secret does not permit this
         * operation.
         */
        AUTH,
        /**
         * An argument is invalid. Either the client rejected it before sending anything, or it
         * exceeds a server limit.
         */
        INVALID_ARGUMENT,
        /** The server has reached a limit and did not queue the request. Try again later. */
        OVERLOADED,
        /**
         * The ticket has already been released or handed over. An attempt to adopt a ticket that
         * does not exist also fails with this error.
         */
        NOT_HELD,
        /**
         * The ticket was lost before its holder released it, so another client may now hold the
         * key.
         */
        LOST,
        /** The client is closed, or was closed during the call. */
        CLOSED,
        /** A protocol violation occurred. This indicates a bug in the client or the server. */
        PROTOCOL,
        /**
         * No server could be reached, or no server replied in time. If the client could not
         * connect, the message lists the error for each endpoint.
         */
        CONNECTION
    }

    /** The kind of error. */
    private final Kind kind;

    /** The reason the ticket was lost, or null if not applicable. */
    private final LostReason lostReason;

    /** Whether this is a timeout that a server reported. */
    private final boolean isServerTimeout;

    /**
     * Creates an exception. Applications need this constructor only in tests.
     *
     * @param kind the kind of error
     * @param message the error message
     */
    public TicketingException(Kind kind, String message) {
        this(kind, message, null, null);
    }

    /**
     * Creates an exception with a loss reason and a cause. Applications need this constructor only
     * in tests.
     *
     * @param kind the kind of error
     * @param message the error message
     * @param lostReason why the ticket was lost, or null if the kind is not {@link Kind#LOST}
     * @param cause the underlying error, or null
     */
    public TicketingException(Kind kind, String message, LostReason lostReason, Throwable cause) {
        super(message, cause);
        this.kind = kind;
        this.lostReason = lostReason;
        this.isServerTimeout = false;
    }

    private TicketingException(String message) {
        super(message, null);
        this.kind = Kind.TIMEOUT;
        this.lostReason = null;
        this.isServerTimeout = true;
    }

    /**
     * Creates the exception for a wait that a server ended. Applications need this method only in
     * tests.
     *
     * @param message the error message
     * @return an exception of kind {@link Kind#TIMEOUT} whose {@link #endedByServer()} is true
     */
    public static TicketingException timeoutEndedByServer(String message) {
        return new TicketingException(message);
    }

    /**
     * Returns the kind of error.
     *
     * @return the kind of error
     */
    public Kind kind() {
        return kind;
    }

    /**
     * Returns whether the call failed because the key could not be acquired in time.
     *
     * @return true for {@link Kind#TIMEOUT} and {@link Kind#HELD}
     */
    public boolean isTimeout() {
        return kind == Kind.TIMEOUT || kind == Kind.HELD;
    }

    /**
     * Returns whether a server ended the wait or refused the try, because the key was held or
     * grants were paused.
     *
     * @return false if no server answered in time, or if {@link #isTimeout()} is false
     */
    public boolean endedByServer() {
        return isServerTimeout || kind == Kind.HELD;
    }

    /**
     * Returns why the ticket was lost.
     *
     * @return the reason, if the kind is {@link Kind#LOST}
     */
    public Optional<LostReason> lostReason() {
        return Optional.ofNullable(lostReason);
    }
}
