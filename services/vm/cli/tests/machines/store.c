// A guest that changes files on request. It reads one command per line from a client, or from
// standard input without a listener, and answers with the number of commands so far and a result.
//
//     clang --target=wasm32-wasi -Os -Wl,--strip-all -o store.wasm store.c

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

static char line[4096], text[256];
static int commands, must_trap, held = -1;

static int put(const char *path, int flags, const char *offset, const char *data) {
    int fd = open(path, O_CREAT | O_WRONLY | flags, 0666);
    return fd < 0 || pwrite(fd, data, strlen(data), atoll(offset)) < 0 || close(fd);
}

static int sync_path(const char *path) {
    int fd = open(path, O_RDONLY);
    return fd < 0 || fsync(fd) || close(fd);
}

static int get(const char *path) {
    int fd = open(path, O_RDONLY);
    return fd < 0 || read(fd, text, sizeof text - 1) < 0 || close(fd);
}

static int touch(const char *path, const char *seconds) {
    struct timespec times[2] = {{.tv_sec = atoll(seconds)}, {.tv_sec = atoll(seconds)}};
    return utimensat(AT_FDCWD, path, times, 0);
}

// Creates and removes this many files, each with a new name.
static int churn(int count) {
    char path[40];
    for (int index = 0; index < count; index++) {
        sprintf(path, "/%d-%d", commands, index);
        if (put(path, 0, "0", path) || unlink(path)) return 1;
    }
    return 0;
}

static int compute(int millions) {
    volatile unsigned state = 1;
    for (long long step = 0; step < millions * 1000000LL; step++) state = state * 31 + 7;
    return 0;
}

// The wall clock and the monotonic clock, in milliseconds.
static int clocks(void) {
    struct timespec wall, monotonic;
    if (clock_gettime(CLOCK_REALTIME, &wall) || clock_gettime(CLOCK_MONOTONIC, &monotonic)) return 1;
    sprintf(text, "%lld %lld", wall.tv_sec * 1000 + wall.tv_nsec / 1000000, monotonic.tv_sec * 1000 + monotonic.tv_nsec / 1000000);
    return 0;
}

// Leaves the traces of a real bug: a half-done change of a file, if a path is given, and a message.
static void trap(const char *path) {
    if (*path) put(path, O_SYNC, "0", "BAD");
    dprintf(STDERR_FILENO, "panic\n");
    __builtin_trap();
}

static int perform(const char *verb, const char *a, const char *b, const char *c) {
    if (!strcmp(verb, "write")) return put(a, 0, b, c);
    if (!strcmp(verb, "write-sync")) return put(a, O_SYNC, b, c);
    if (!strcmp(verb, "sync")) return sync_path(a);
    if (!strcmp(verb, "read")) return get(a);
    if (!strcmp(verb, "rename")) return rename(a, b);
    if (!strcmp(verb, "remove")) return remove(a);
    if (!strcmp(verb, "mkdir")) return mkdir(a, 0777);
    if (!strcmp(verb, "touch")) return touch(a, b);
    if (!strcmp(verb, "churn")) return churn(atoi(a));
    if (!strcmp(verb, "compute")) return compute(atoi(a));
    if (!strcmp(verb, "clocks")) return clocks();
    if (!strcmp(verb, "exit")) exit(atoi(a));
    if (!strcmp(verb, "trap")) trap(a);
    must_trap = !strcmp(verb, "answer-and-trap");
    return 0;
}

// A client sends its next line only after the answer, so each read ends with a line.
static void serve(int in, int out) {
    for (ssize_t size = 0, more; (more = read(in, line + size, sizeof line - 1 - size)) > 0;) {
        size += more;
        if (line[size - 1] != '\n') continue;
        line[size] = 0;
        size = 0;
        const char *words[4];
        for (int index = 0; index < 4; index++) words[index] = strtok(index ? 0 : line, " \n") ?: "";
        if (!strcmp(words[0], "close-and-trap")) close(out), trap("");
        // The connection stays open, and the guest writes to it when another client sends "poke".
        if (!strcmp(words[0], "hold")) return held = out, (void)dprintf(out, "held\n");
        if (!strcmp(words[0], "poke")) dprintf(held, "poked\n");
        memset(text, 0, sizeof text);
        if (perform(words[0], words[1], words[2], words[3])) sprintf(text, "errno %d", errno);
        dprintf(out, "%d %s\n", ++commands, text);
        if (must_trap) trap("");
    }
}

int main(void) {
    const char *listener = getenv("LISTEN_FD");
    if (!listener) serve(STDIN_FILENO, STDOUT_FILENO);
    for (int client; listener && (client = accept(atoi(listener), 0, 0)) >= 0;) {
        serve(client, client);
        if (client != held) close(client);
    }
    return 0;
}
