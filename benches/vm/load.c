// The load generator of benches/vm/run: each connection sends a line, and the next when a line has come back.
//
//     load IP PORT CONNECTIONS SECONDS LINE
//
// Prints the answers per second, and the share of one processor that this program used. The first connection begins
// with a byte that holds the number of connections, for server.py.

#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

static double seconds(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void send_all(int fd, const char *bytes, ssize_t size) {
    if (write(fd, bytes, size) != size) err(1, "write");
}

int main(int count, char **words) {
    if (count != 6) errx(2, "usage: load IP PORT CONNECTIONS SECONDS LINE");
    struct sockaddr_in server = {AF_INET, htons(atoi(words[2])), {inet_addr(words[1])}};
    char connections = atoi(words[3]), *line = words[5];
    int poller = epoll_create1(0), yes = 1;
    for (int index = 0; index < connections; index++) {
        int fd = socket(AF_INET, SOCK_STREAM, 0);
        if (connect(fd, (struct sockaddr *)&server, sizeof server)) err(1, "connect");
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
        epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN, {.fd = fd}});
        if (index == 0) send_all(fd, &connections, 1);
        send_all(fd, line, strlen(line));
    }
    double began = seconds(CLOCK_MONOTONIC), busy = seconds(CLOCK_PROCESS_CPUTIME_ID), took, answers = 0;
    while ((took = seconds(CLOCK_MONOTONIC) - began) < atof(words[4])) {
        static char bytes[1 << 16];
        struct epoll_event events[128];
        int ready = epoll_wait(poller, events, 128, 100);
        for (int index = 0; index < ready; index++) {
            ssize_t size = read(events[index].data.fd, bytes, sizeof bytes);
            if (size <= 0) errx(1, "a connection has ended");
            if (bytes[size - 1] != '\n') continue;
            answers++;
            send_all(events[index].data.fd, line, strlen(line));
        }
    }
    printf("%f %f\n", answers / took, (seconds(CLOCK_PROCESS_CPUTIME_ID) - busy) / took);
}
