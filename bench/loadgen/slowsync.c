/*
 * slowsync MICROSECONDS PROGRAM [ARGUMENT...] runs a program whose syncs take that much longer.
 *
 * A seccomp filter hands fsync and fdatasync to a child process, which lets each call continue
 * after the delay. Other system calls stay in the kernel. strace can't do this job: even with
 * --seccomp-bpf, it stops a new thread at every system call until that thread's first sync.
 */
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

constexpr int CALLS_MAX = 256;
constexpr int SECOND_NS = 1000000000;

static int64_t now_ns()
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * SECOND_NS + now.tv_nsec;
}

/* Returns a descriptor that receives the syncs of this process and its descendants, or -1. */
static int intercept_syncs()
{
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    /* Without WAIT_KILLABLE_RECV, a signal would restart the delay. */
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW |
                          SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0)
        return -1;
    return (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
}

/* The syncs of different threads wait at the same time, in order of arrival. */
[[noreturn]] static void delay_syncs(int listener, int64_t delay_ns)
{
    struct { uint64_t id; int64_t due_ns; } calls[CALLS_MAX];
    unsigned first = 0, end = 0;
    prctl(PR_SET_TIMERSLACK, 1);
    for (;;) {
        int64_t left_ns = first == end ? SECOND_NS : calls[first % CALLS_MAX].due_ns - now_ns();
        if (left_ns <= 0) {
            struct seccomp_notif_resp answer = {.id = calls[first++ % CALLS_MAX].id,
                                                .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &answer); /* Fails if the caller died. */
            continue;
        }
        struct timespec left = {left_ns / SECOND_NS, left_ns % SECOND_NS};
        struct pollfd ready = {listener, end - first < CALLS_MAX ? POLLIN : 0, 0};
        struct seccomp_notif call = {};
        if (ppoll(&ready, 1, &left, nullptr) > 0 &&
            ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
            calls[end % CALLS_MAX].id = call.id;
            calls[end++ % CALLS_MAX].due_ns = now_ns() + delay_ns;
        }
    }
}

int main(int argc, char **argv)
{
    char *rest = nullptr;
    int64_t delay_us = argc > 2 ? strtol(argv[1], &rest, 10) : 0;
    if (delay_us <= 0 || delay_us > SECOND_NS || *rest != '\0') {
        fputs("usage: slowsync MICROSECONDS PROGRAM [ARGUMENT...]\n", stderr);
        return 2;
    }
    int listener = intercept_syncs();
    if (listener < 0) {
        perror("slowsync needs seccomp and Linux 5.19 or newer");
        return 1;
    }
    /* The parent becomes the program, so that the caller knows the program's process id. */
    pid_t parent = getpid(), child = fork();
    if (child == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (getppid() != parent)
            return 0;
        delay_syncs(listener, delay_us * 1000);
    }
    if (child > 0)
        execvp(argv[2], argv + 2);
    perror(argv[2]);
    return 1;
}
