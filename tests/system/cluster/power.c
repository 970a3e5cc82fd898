/* Preloaded into brokers under test: a disk that can lose power, fail and jump in time.
 *
 * WEIR_POWER_DIR      files below this folder are watched
 * WEIR_POWER_JOURNAL  "S <size> <path>" after each sync that succeeded, with the file's size when it began;
 *                     "R <from> <to>" after each rename
 * WEIR_POWER_FAIL     while this file exists, syncs below the folder whose path it holds fail with EIO
 * WEIR_POWER_CLOCK    if this file exists, it holds the seconds by which the wall clock is off
 * WEIR_POWER_DELAY    if this file exists, it holds the milliseconds that each sync takes
 * WEIR_POWER_RATE     if this file holds a positive number, syncs write that many bytes a second
 * WEIR_POWER_READS    while this file holds 1, opening a payload file for reading fails with ETIMEDOUT
 *
 * What lies beyond a file's last synced size is what a power cut may take. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

static int journal(const char *line, int length) {
    const char *path = getenv("WEIR_POWER_JOURNAL");
    if (!path) return 0;
    int fd = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) return -1;
    int written = write(fd, line, length) == length;
    close(fd);
    return written ? 0 : -1;
}

static int watched(const char *path) {
    const char *folder = getenv("WEIR_POWER_DIR");
    return folder && strncmp(path, folder, strlen(folder)) == 0;
}

static int fails(const char *path) {
    const char *file = getenv("WEIR_POWER_FAIL");
    char folder[PATH_MAX] = {0};
    int fd = file ? open(file, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return 0;
    ssize_t length = read(fd, folder, sizeof folder - 1);
    close(fd);
    return length > 0 && strncmp(path, folder, length) == 0;
}

/* Returns the number in the file that a variable names, or 0. */
static long long setting(const char *variable) {
    const char *path = getenv(variable);
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return 0;

    char text[32] = {0};
    long long number = read(fd, text, sizeof text - 1) > 0 ? atoll(text) : 0;
    close(fd);
    return number;
}

/* Finds the path of an open file, and returns true if it is watched. */
static int watched_file(int fd, char path[PATH_MAX]) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    if (length <= 0) return 0;
    path[length] = 0;
    return watched(path);
}

/* Takes the time that a slow disk needs for what a file has gained since its last sync. */
static void wait_for_disk(int fd, const struct stat *file) {
    static struct stat synced[1024];
    struct stat *before = &synced[fd % 1024];
    long long bytes = file->st_size - (before->st_ino == file->st_ino ? before->st_size : 0);
    *before = *file;

    long long rate = setting("WEIR_POWER_RATE");
    long long ms = setting("WEIR_POWER_DELAY") + (rate > 0 ? bytes * 1000 / rate : 0);
    if (ms > 0) usleep(ms * 1000);
}

static int synced(int fd, int (*real)(int)) {
    char path[PATH_MAX], line[PATH_MAX + 32];
    struct stat at_begin;
    if (!watched_file(fd, path)) return real(fd);
    if (fails(path)) {
        errno = EIO;
        return -1;
    }
    if (fstat(fd, &at_begin) != 0) return -1;
    wait_for_disk(fd, &at_begin);
    /* no real sync: power is cut by this program, which the page cache outlives */
    int n = snprintf(line, sizeof line, "S %lld %s\n", (long long)at_begin.st_size, path);
    return S_ISREG(at_begin.st_mode) ? journal(line, n) : 0;
}

int fsync(int fd) {
    static int (*real)(int);
    if (!real) real = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    return synced(fd, real);
}

int fdatasync(int fd) {
    static int (*real)(int);
    if (!real) real = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    return synced(fd, real);
}

/* The reads themselves do not pass through the C library. */
int open64(const char *path, int flags, ...) {
    va_list more;
    va_start(more, flags);
    int mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(more, int) : 0;
    va_end(more);

    int reads_payload = (flags & O_ACCMODE) == O_RDONLY && strstr(path, ".payload");
    if (reads_payload && watched(path) && setting("WEIR_POWER_READS")) {
        errno = ETIMEDOUT;
        return -1;
    }
    return openat(AT_FDCWD, path, flags, mode);
}

int rename(const char *from, const char *to) {
    static int (*real)(const char *, const char *);
    if (!real) real = (int (*)(const char *, const char *))dlsym(RTLD_NEXT, "rename");
    int result = real(from, to);
    if (result == 0 && watched(to)) {
        char line[2 * PATH_MAX + 8];
        journal(line, snprintf(line, sizeof line, "R %s %s\n", from, to));
    }
    return result;
}

int clock_gettime(clockid_t clock, struct timespec *out) {
    static int (*real)(clockid_t, struct timespec *);
    static time_t looked, off;
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, out);
    if (result != 0 || clock != CLOCK_REALTIME) return result;
    if (out->tv_sec != looked) {
        off = setting("WEIR_POWER_CLOCK");
        looked = out->tv_sec;
    }
    out->tv_sec += off;
    return 0;
}
