#include "openssl_lifetime.h"

#include <stdatomic.h>

static atomic_bool may_shut_down;

void tk_expect_openssl_to_shut_down() { atomic_store(&may_shut_down, true); }

bool tk_may_openssl_shut_down() { return atomic_load(&may_shut_down) || tk_has_openssl_shut_down(); }

#ifdef TICKETING_WITH_OPENSSL

#include <openssl/crypto.h>
#ifdef __linux__
#include <link.h>
#include <sys/auxv.h>
#endif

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

[[maybe_unused]] static bool is_never_unloaded()
{
#if defined TICKETING_NODELETE
    return true;
#elif defined __linux__
    /* The linker defines this as the header of the file that contains the library. AT_PHDR belongs to the program. */
    [[gnu::visibility("hidden")]] extern const ElfW(Ehdr) __ehdr_start;
    return (uintptr_t)&__ehdr_start + __ehdr_start.e_phoff == getauxval(AT_PHDR);
#else
    return false;
#endif
}

/* OPENSSL_atexit() can't be undone, so OpenSSL would call into a plug-in that has been unloaded. */
void tk_watch_openssl_cleanup([[maybe_unused]] void (*handler)())
{
#if OPENSSL_VERSION_NUMBER < 0x40000000 /* Later versions have no such hook. */
    if (is_never_unloaded())
        OPENSSL_atexit(handler);
#endif
}

bool tk_has_openssl_shut_down() { return OPENSSL_init_crypto(0, nullptr) == 0; }

void tk_free_openssl_thread_state() { OPENSSL_thread_stop(); }

#else

bool tk_start_openssl() { return true; }

void tk_watch_openssl_cleanup(void (*)()) {}

bool tk_has_openssl_shut_down() { return false; }

void tk_free_openssl_thread_state() {}

#endif
