// The guest of the tests of --address, with two listeners:
//
// - The first returns each byte plus the byte that it returned before, so that a lost or repeated byte changes all later ones.
// - The second answers each byte with its previous random token and a new one. The byte 'c' closes the connection,
//   and 'q' ends the guest after 200,000 zeros.
//
//     clang --target=wasm32-wasi -Os -Wl,--strip-all -o server.wasm server.c

#include <poll.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>
#include <wasi/api.h>

enum { FIRST_LISTENER = 3, LISTENERS = 2, SLOTS = 128, PIECE = 16384 };

static struct pollfd polled[SLOTS];
static struct client {
    int has_tokens, sent, size;
    uint8_t sum, token[8], pending[PIECE];
} clients[SLOTS];
static uint8_t zeros[200000];

static void admit(int listener) {
    int slot = LISTENERS;
    __wasi_fd_t fd;
    while (slot < SLOTS && polled[slot].fd >= 0) slot++;
    if (slot == SLOTS || __wasi_sock_accept(polled[listener].fd, __WASI_FDFLAGS_NONBLOCK, &fd)) _exit(2);
    polled[slot] = (struct pollfd){.fd = fd, .events = POLLIN};
    memset(&clients[slot], 0, sizeof *clients - PIECE);
    clients[slot].has_tokens = listener;
}

// Returns whether the connection stays open.
static int serve(int fd, struct client *client) {
    if (client->sent == client->size) {
        client->sent = 0;
        client->size = read(fd, client->pending, client->has_tokens ? 1 : PIECE);
        if (client->size <= 0) return 0;
        if (!client->has_tokens) {
            for (int at = 0; at < client->size; at++) client->pending[at] = client->sum += client->pending[at];
        } else if (client->pending[0] == 'c') {
            return 0;
        } else if (client->pending[0] == 'q') {
            _exit(write(fd, zeros, sizeof zeros) != sizeof zeros);
        } else {
            memcpy(client->pending, client->token, 8);
            if (__wasi_random_get(client->token, 8)) _exit(3);
            memcpy(client->pending + 8, client->token, 8);
            client->size = 16;
        }
    }
    __wasi_ciovec_t rest = {client->pending + client->sent, client->size - client->sent};
    __wasi_size_t size = 0;
    __wasi_errno_t error = __wasi_fd_write(fd, &rest, 1, &size);
    client->sent += size;
    return !error || error == __WASI_ERRNO_AGAIN;
}

int main(void) {
    for (int slot = 0; slot < SLOTS; slot++) {
        polled[slot] = (struct pollfd){.fd = slot < LISTENERS ? FIRST_LISTENER + slot : -1, .events = POLLIN};
    }
    while (poll(polled, SLOTS, -1) > 0) {
        for (int slot = 0; slot < SLOTS; slot++) {
            struct client *client = &clients[slot];
            if (polled[slot].fd < 0 || !polled[slot].revents) continue;
            if (slot < LISTENERS) {
                admit(slot);
            } else if (serve(polled[slot].fd, client)) {
                polled[slot].events = client->sent < client->size ? POLLOUT : POLLIN;
            } else {
                close(polled[slot].fd);
                polled[slot].fd = -1;
            }
        }
    }
    return 4;
}
