// Faults for `scripts/soak validate`, loaded into a node with LD_PRELOAD. Each is active while its file exists in the folder
// FAULTS: `leak` loses 1 MiB every 4 s, and `slow-disk` delays each sync by 10 ms.
#define _GNU_SOURCE
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PIECE_BYTES = 64 << 10, PIECE_US = 250000, DELAY_US = 10000 };

// Keeps the compiler from removing the allocations.
static void *volatile lost;

static int is_active(const char *fault) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", getenv("FAULTS"), fault);
    return access(path, F_OK) == 0;
}

int fdatasync(int file) {
    if (is_active("slow-disk")) usleep(DELAY_US);
    return syscall(SYS_fdatasync, file);
}

static void *leak(void *unused) {
    for (;; usleep(PIECE_US))
        if (is_active("leak")) lost = memset(malloc(PIECE_BYTES), 1, PIECE_BYTES);
    return unused;
}

__attribute__((constructor)) static void start(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, leak, NULL);
}
