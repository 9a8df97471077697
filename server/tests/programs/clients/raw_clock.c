// Runs CLOCK_MONOTONIC_RAW at PERCENT of its rate, in a program that loads this file with
// LD_PRELOAD. To that program, a time daemon seems to slew the other clocks the opposite way.
//
// ticketingd calls the vDSO without the C library, so this changes the process's own copy of the
// vDSO. The machine's clocks and all other processes are unaffected.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const int64_t SECOND_NS = 1000000000;

static int read_clock(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_MONOTONIC_RAW) {
        int64_t ns = (time->tv_sec * SECOND_NS + time->tv_nsec) / 100 * PERCENT;
        *time = (struct timespec){.tv_sec = ns / SECOND_NS, .tv_nsec = ns % SECOND_NS};
    }
    return result;
}

__attribute__((constructor)) static void redirect(void) {
    void *vdso = dlopen("linux-vdso.so.1", RTLD_NOW | RTLD_NOLOAD);
    void *entry = vdso ? dlsym(vdso, "__vdso_clock_gettime") : NULL;
    // movabs $read_clock, %rax; jmp *%rax
    unsigned char jump[] = {0x48, 0xb8, [10] = 0xff, 0xe0};
    uintptr_t target = (uintptr_t)read_clock;
    memcpy(jump + 2, &target, sizeof target);
    int memory = open("/proc/self/mem", O_WRONLY);
    if (!entry || pwrite(memory, jump, sizeof jump, (off_t)entry) != sizeof jump) abort();
    close(memory);
}
