// slow-link DEVICE DELAY_US: returns each packet that is routed to the TUN device DEVICE after DELAY_US microseconds.
//
// This replaces netem, which many kernels of virtual machines lack. Packets keep their order, and none is dropped here.
#define _GNU_SOURCE

#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

// The largest IP packet, with room for the header that describes its offloads.
enum { MAX_PACKET_BYTES = 65536 + 64 };

struct packet {
    struct packet *next;
    int64_t due_ns;
    ssize_t length;
    char bytes[];
};

// The packets in flight, oldest first.
static struct packet *first, *last;

static void require(int is_true, const char *what) {
    if (!is_true) {
        perror(what);
        exit(1);
    }
}

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000000) + now.tv_nsec;
}

static int attach(const char *name) {
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    require(device >= 0, "/dev/net/tun");

    // With these offloads the kernel computes no checksums, as on loopback.
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
    snprintf(request.ifr_name, IFNAMSIZ, "%s", name);
    require(ioctl(device, TUNSETIFF, &request) == 0, name);
    require(ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4) == 0, "offloads");
    return device;
}

static void receive(int device, int64_t delay_ns) {
    static char buffer[MAX_PACKET_BYTES];
    for (ssize_t length; (length = read(device, buffer, sizeof buffer)) > 0;) {
        struct packet *packet = malloc(sizeof *packet + length);
        require(packet != NULL, "malloc");
        *packet = (struct packet){.due_ns = now_ns() + delay_ns, .length = length};
        memcpy(packet->bytes, buffer, length);
        *(first ? &last->next : &first) = packet;
        last = packet;
    }
}

static void deliver(int device) {
    while (first && first->due_ns <= now_ns()) {
        struct packet *packet = first;
        first = packet->next;
        require(write(device, packet->bytes, packet->length) == packet->length, "write");
        free(packet);
    }
}

int main(int count, char **arguments) {
    if (count != 3 || atoi(arguments[2]) <= 0 || atoi(arguments[2]) >= 1000000) {
        fputs("usage: slow-link DEVICE DELAY_US, with a delay below one second\n", stderr);
        return 2;
    }
    int64_t delay_ns = atoi(arguments[2]) * INT64_C(1000);
    struct pollfd device = {.fd = attach(arguments[1]), .events = POLLIN};

    // Otherwise the delay would grow with the load on the processors.
    require(sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1}) == 0, "real-time priority");

    for (;;) {
        int64_t left_ns = first ? first->due_ns - now_ns() : 0;
        struct timespec timeout = {.tv_nsec = left_ns > 0 ? left_ns : 0};
        ppoll(&device, 1, first ? &timeout : NULL, NULL);
        receive(device.fd, delay_ns);
        deliver(device.fd);
    }
}
