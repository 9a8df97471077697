#include "openssl_lifetime.h"

#include <stdatomic.h>

static atomic_bool may_shut_down;

void tk_expect_openssl_to_shut_down() { atomic_store(&may_shut_down, true); }

bool tk_may_openssl_shut_down() { return atomic_load(&may_shut_down); }

#ifdef TICKETING_WITH_OPENSSL

#include <openssl/crypto.h>

/*
 * OpenSSL has no query for this, but it refuses a new allocator once its own has been used, and nullptr
 * changes nothing. It doesn't record the use of a program's allocator.
 */
static bool is_untouched()
{
    void *(*allocate)(size_t, const char *, int);
    CRYPTO_get_mem_functions(&allocate, nullptr, nullptr);
    return allocate == CRYPTO_malloc && CRYPTO_set_mem_functions(nullptr, nullptr, nullptr) == 1;
}

/* The program's older exit handlers and static destructors would run after OpenSSL's, and may need TLS. */
bool tk_start_openssl()
{
    bool is_first = is_untouched();
#ifdef OPENSSL_INIT_NO_ATEXIT
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, nullptr);
#endif
    return is_first;
}

bool tk_has_openssl_shut_down() { return OPENSSL_init_crypto(0, nullptr) == 0; }

void tk_free_openssl_thread_state() { OPENSSL_thread_stop(); }

#else

bool tk_start_openssl() { return true; }

bool tk_has_openssl_shut_down() { return false; }

void tk_free_openssl_thread_state() {}

#endif
