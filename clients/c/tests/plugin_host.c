/* Loads a plug-in, lets it take a lock, unloads it, and carries on. Usage: plugin_host PLUGIN closes|leaves */
#include "check.h"

#include <dlfcn.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

int main(int count, char **arguments)
{
    CHECK(count == 3);
    void *plugin = dlopen(arguments[1], RTLD_NOW);
    CHECK(plugin);
    void (*use_a_lock)(bool) = (void (*)(bool))dlsym(plugin, "use_a_lock");
    use_a_lock(strcmp(arguments[2], "closes") == 0);
    CHECK(dlclose(plugin) == 0 && dlopen(arguments[1], RTLD_NOW | RTLD_NOLOAD) == nullptr);
    sleep(1); /* A thread that is left would wake several times. */

    /* The library has registered handlers for forks and for the exit. */
    pid_t child = fork();
    if (child == 0)
        _exit(0);
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    return 0;
}
