/*
 * Starts OpenSSL, loads exiting_worker.c as a plug-in, and exits while its worker holds a lock. The library
 * comes too late to turn OpenSSL's exit handler off. Usage: openssl_host PLUGIN
 */
#include "check.h"

#include <dlfcn.h>
#include <stdint.h>
#include <string.h>

static void (*join_worker)(void *);

static void after_openssl_has_shut_down()
{
    if (join_worker)
        join_worker(nullptr);
}

int main(int count, char **arguments)
{
    CHECK(count == 2 && atexit(after_openssl_has_shut_down) == 0);
    void *openssl = dlopen(LIBSSL, RTLD_NOW);
    CHECK(openssl && ((int (*)(uint64_t, const void *))dlsym(openssl, "OPENSSL_init_ssl"))(0, nullptr) == 1);
    void *plugin = dlopen(arguments[1], RTLD_NOW);
    CHECK(plugin);
    ((void (*)(bool))dlsym(plugin, "use_a_lock"))(true);
    if (strstr(getenv("WORKER"), "last"))
        join_worker = (void (*)(void *))dlsym(plugin, "join_worker");
    return 0;
}
