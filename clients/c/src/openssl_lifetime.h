/* The start and the end of OpenSSL, which the library shares with the program. */
#ifndef TICKETING_OPENSSL_LIFETIME_H
#define TICKETING_OPENSSL_LIFETIME_H

#define TK_OPENSSL_HAS_SHUT_DOWN "OpenSSL has shut down; start it with OPENSSL_INIT_NO_ATEXIT"

/*
 * Starts OpenSSL without its exit handler. Returns false if the program may have started it already,
 * and so may have registered that handler. Call this once, before the library uses OpenSSL.
 */
bool tk_start_openssl();
/* Makes a program's own OPENSSL_cleanup() call `handler` before it frees anything, where that is possible. */
void tk_watch_openssl_cleanup(void (*handler)());
/* Notes that the exit has come so far that OpenSSL's own handler may run at any moment. */
void tk_expect_openssl_to_shut_down();
bool tk_may_openssl_shut_down();
/* If this returns true, an open connection still works. Any other use of OpenSSL may crash, even freeing an object. */
bool tk_has_openssl_shut_down();
/* Frees what OpenSSL keeps for the calling thread, which may still use OpenSSL afterwards. */
void tk_free_openssl_thread_state();

#endif
