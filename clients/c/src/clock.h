#ifndef TICKETING_CLOCK_H
#define TICKETING_CLOCK_H

#include <stdint.h>

/*
 * Reads a monotonic clock. If the platform supports it, the clock keeps counting while the machine
 * is suspended, because leases can still expire during that time.
 */
int64_t tk_clock_ns();

#endif
