/* Preloaded into a member by clocks.rs. All clocks of the process lag by the number of nanoseconds
 * in the file $FROZEN_NS. A test that stops the process, and adds the length of the pause to that
 * number, freezes the process together with its clocks, as a hypervisor does. The wall clock is
 * also $AHEAD_S seconds ahead. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t *lag;
static int64_t ahead_s;

__attribute__((constructor)) static void map_lag(void) {
    lag = mmap(NULL, sizeof *lag, PROT_READ, MAP_SHARED, open(getenv("FROZEN_NS"), O_RDONLY), 0);
    ahead_s = atoll(getenv("AHEAD_S"));
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* If the pause falls between the two readings, they do not belong together. */
    int64_t before;
    int result;
    do {
        before = lag ? *lag : 0;
        result = syscall(SYS_clock_gettime, clock, time);
    } while (lag && before != *lag);
    int64_t ns = time->tv_sec * 1000000000LL + time->tv_nsec - before;
    time->tv_sec = ns / 1000000000 + (clock == CLOCK_REALTIME ? ahead_s : 0);
    time->tv_nsec = ns % 1000000000;
    return result;
}
