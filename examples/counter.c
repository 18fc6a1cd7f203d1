// A guest for `synod vm`: an ordinary WASI program that knows nothing of replication.
//
// It answers each line with a count, a random token, the token of the answer before, and its clock, so a fail-over that
// lost, repeated or changed anything would show. It serves the socket in LISTEN_FD, or else standard input.
//
//     clang --target=wasm32-wasi -Os -s -Wl,--stack-first,-z,stack-size=262144 -o counter.wasm counter.c
//
// `poll` needs more than the default stack for all clients. With the stack first, an overflow traps and changes no data.

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include <wasi/api.h>

enum { MAX_CLIENTS = 1024 };

// Returns whether the input may have more lines.
static int serve(int in, int out) {
    static unsigned long long count;
    static unsigned token;
    char bytes[4096], answer[80];
    ssize_t size = read(in, bytes, sizeof bytes);
    for (ssize_t at = 0; at < size; at++) {
        if (bytes[at] != '\n') continue;
        unsigned before = token;
        struct timespec now;
        getentropy(&token, sizeof token);
        clock_gettime(CLOCK_MONOTONIC, &now);
        int length = snprintf(answer, sizeof answer, "%llu %08x after %08x at %lld.%06ld\n", ++count, token, before,
                              (long long)now.tv_sec, now.tv_nsec / 1000);
        if (write(out, answer, length) != length) return 0;
    }
    return size > 0;
}

int main(void) {
    const char *named = getenv("LISTEN_FD");
    if (!named || !*named) {
        while (serve(STDIN_FILENO, STDOUT_FILENO)) {}
        return 0;
    }
    static struct pollfd fds[1 + MAX_CLIENTS];
    fds[0] = (struct pollfd){.fd = atoi(named), .events = POLLIN};
    for (int count = 1; poll(fds, count, -1) > 0;) {
        for (int index = count - 1; index > 0; index--) {
            if (fds[index].revents && !serve(fds[index].fd, fds[index].fd)) {
                close(fds[index].fd);
                fds[index] = fds[--count];
            }
        }
        __wasi_fd_t client;
        if (fds[0].revents && count <= MAX_CLIENTS && __wasi_sock_accept(fds[0].fd, 0, &client) == 0) {
            fds[count++] = (struct pollfd){.fd = client, .events = POLLIN};
        }
    }
    return 1;
}
