/* This library is preloaded into a node, and gives it a clock and a disk that machine.py controls.
 *
 * $SWARM_MACHINE names a directory outside the data. Its file "controls" is mapped. Each finished sync appends a line
 * to "journal", and each synced file gets a hard link in "kept". Nothing is really synced.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

struct controls { long clock_ms, sync_ms, free_bytes; };
static const char *folder;

static int open_own(const char *name, int flags) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", folder, name);
    return open(path, flags | O_CLOEXEC, 0600);
}

/* A node gets its environment only after it is forked, so the file is mapped at the first use. */
static volatile struct controls *controls(void) {
    static struct controls none = {0, 0, -1}, *mapped;
    if (!mapped && getenv("SWARM_MACHINE")) {
        folder = strdup(getenv("SWARM_MACHINE"));
        int file = open_own("controls", O_RDONLY);
        mapped = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
        close(file);
    }
    return mapped ? mapped : &none;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int result = real(clock, time);
    if (!result && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        long ns = time->tv_sec * 1000000000L + time->tv_nsec + controls()->clock_ms * 1000000L;
        *time = (struct timespec){ns / 1000000000L, ns % 1000000000L};
    }
    return result;
}

int statvfs64(const char *path, struct statvfs64 *status) {
    REAL(statvfs64);
    int result = real(path, status);
    long free_bytes = controls()->free_bytes;
    if (!result && free_bytes >= 0) status->f_bavail = status->f_bfree = free_bytes / status->f_frsize;
    return result;
}

ssize_t write(int file, const void *data, size_t size) {
    REAL(write);
    struct stat status;
    if (file > 2 && !controls()->free_bytes && !fstat(file, &status) && S_ISREG(status.st_mode) && status.st_nlink) {
        errno = ENOSPC;
        return -1;
    }
    return real(file, data, size);
}

static void keep(int file, ino_t inode) {
    char source[64], target[PATH_MAX];
    snprintf(source, sizeof source, "/proc/self/fd/%d", file);
    snprintf(target, sizeof target, "%s/kept/%lu", folder, inode);
    linkat(AT_FDCWD, source, AT_FDCWD, target, AT_SYMLINK_FOLLOW);
}

static void list_files(int directory, FILE *line) {
    DIR *entries = fdopendir(openat(directory, ".", O_RDONLY | O_CLOEXEC));
    for (struct dirent *entry; entries && (entry = readdir(entries));) {
        struct stat status;
        int file = openat(directory, entry->d_name, O_PATH | O_CLOEXEC); /* closing this one keeps fcntl's locks */
        if (file < 0) continue;
        if (!fstat(file, &status) && S_ISREG(status.st_mode)) {
            keep(file, status.st_ino);
            fprintf(line, "\t%s/%lu", entry->d_name, status.st_ino);
        }
        close(file);
    }
    if (entries) closedir(entries);
}

int fsync(int file) {
    struct stat status;
    struct timespec now;
    char *text;
    size_t size;
    controls();
    if (!folder || fstat(file, &status)) return syscall(SYS_fsync, file);
    clock_gettime(CLOCK_MONOTONIC, &now);
    FILE *line = open_memstream(&text, &size);
    fprintf(line, "%ld\t%lu\t%ld", now.tv_sec * 1000000000L + now.tv_nsec, status.st_ino, status.st_size);
    if (S_ISDIR(status.st_mode)) list_files(file, line);
    else keep(file, status.st_ino);
    fputc('\n', line);
    fclose(line);
    for (long ms = 0; ms < controls()->sync_ms; ms += 10) usleep(10000);
    int journal = open_own("journal", O_WRONLY | O_APPEND);
    if (syscall(SYS_write, journal, text, size) != (long)size) abort();
    close(journal);
    free(text);
    return 0;
}

int fdatasync(int file) { return fsync(file); }
