/* Preloaded into a server, this makes each fdatasync 1 ms slower, like that of a typical cloud disk. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    const struct timespec delay = {.tv_nsec = 1000000};
    nanosleep(&delay, NULL);
    return syscall(SYS_fdatasync, file);
}
