// The guest of the tests: does what its first argument says.
//
//     clang --target=wasm32-wasi -Os -Wl,--strip-debug -o guest.wasm guest.c

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define CHECK(holds) ((holds) ? 0 : (dprintf(2, "line %d, errno %d\n", __LINE__, errno), exit(1), 0))
#define FAILS(call, code) CHECK((call) < 0 && errno == (code))

static char bytes[1 << 20];

// In a folder "/" that has the files "old" and "doomed".
static void files(void) {
    struct stat seen;
    int fd = open("/old", O_RDWR | O_APPEND);
    CHECK(write(fd, " and new", 8) == 8 && lseek(fd, -3, SEEK_END) == 8);
    CHECK(read(fd, bytes, 9) == 3 && !memcmp(bytes, "new", 3) && close(fd) == 0);
    CHECK(mkdir("/dir", 0777) == 0 && mkdir("/dir/sub", 0777) == 0);
    FAILS(mkdir("/dir", 0777), EEXIST);
    FAILS(rmdir("/dir"), ENOTEMPTY);
    FAILS(rename("/dir", "/dir/sub/dir"), EINVAL);
    FAILS(open("/old/below", O_RDONLY), ENOTDIR);
    FAILS(open("/none", O_RDONLY), ENOENT);
    FAILS(open("/old", O_CREAT | O_EXCL | O_WRONLY, 0666), EEXIST);
    CHECK(open("/../outside", O_CREAT | O_WRONLY, 0666) < 0);
    fd = open("/dir/sub/draft", O_CREAT | O_RDWR, 0666);
    CHECK(pwrite(fd, "end", 3, 2) == 3 && ftruncate(fd, 4) == 0 && fsync(fd) == 0);
    CHECK(rename("/dir/sub/draft", "/dir/made") == 0 && link("/dir/made", "/twin") == 0);
    CHECK(fstat(fd, &seen) == 0 && seen.st_size == 4 && seen.st_nlink == 2 && S_ISREG(seen.st_mode));
    CHECK(symlink("dir/made", "/link") == 0 && stat("/link", &seen) == 0 && seen.st_size == 4);
    CHECK(readlink("/link", bytes, 99) == 8 && lstat("/link", &seen) == 0 && S_ISLNK(seen.st_mode));
    CHECK(symlink("loop", "/loop") == 0);
    FAILS(open("/loop", O_RDONLY), ELOOP);
    fd = open("/doomed", O_RDONLY);
    CHECK(unlink("/loop") == 0 && unlink("/doomed") == 0 && pread(fd, bytes, 99, 1) == 2);
    CHECK(write(fd, "x", 1) < 0);
    int listed = 0;
    for (int index = 0; index < 300; index++) {
        sprintf(bytes, "/dir/sub/file-with-a-long-name-%d", index);
        CHECK(close(open(bytes, O_CREAT | O_WRONLY, 0666)) == 0);
    }
    DIR *dir = opendir("/dir/sub");
    for (struct dirent *entry; (entry = readdir(dir));) {
        if (entry->d_type == DT_REG) listed += unlinkat(dirfd(dir), entry->d_name, 0) == 0;
    }
    CHECK(listed == 300 && rmdir("/dir/sub") == 0);
}

static void fill_memory(void) {
    for (int mib = 0;; mib++) {
        char *volatile more = malloc(1 << 20);
        if (!more) dprintf(1, "%d\n", mib), abort();
    }
}

static void fill_disk(void) {
    int fd = open("/full", O_CREAT | O_WRONLY, 0666), mib = 0;
    while (write(fd, bytes, sizeof bytes) > 0) mib++;
    CHECK(errno == ENOSPC && unlink("/full") == 0);
    dprintf(1, "%d\n", mib);
}

static int recurse(volatile int depth) { return depth < 0 ? 0 : recurse(depth + 1) ^ recurse(depth + 2); }

int main(int argc, char **argv) {
    const char *what = argv[1];
    if (!strcmp(what, "files")) files();
    if (!strcmp(what, "memory")) fill_memory();
    if (!strcmp(what, "disk")) fill_disk();
    if (!strcmp(what, "recurse")) return recurse(0);
    if (!strcmp(what, "exit")) return dprintf(1, "%s %s\n", argv[3], getenv("WHO")), dprintf(2, "bye\n"), atoi(argv[2]);
    if (!strcmp(what, "cat")) {
        for (ssize_t size; (size = read(0, bytes, sizeof bytes)) > 0;) CHECK(write(1, bytes, size) == size);
    }
    if (!strcmp(what, "yes")) {
        while (write(1, bytes, sizeof bytes) > 0) {}
        return errno == EPIPE ? 0 : 1;
    }
    if (!strcmp(what, "sleep")) {
        struct timespec before, after, nap = {.tv_nsec = 20000000};
        CHECK(clock_gettime(CLOCK_MONOTONIC, &before) == 0 && nanosleep(&nap, 0) == 0);
        CHECK(clock_gettime(CLOCK_MONOTONIC, &after) == 0);
        CHECK((after.tv_sec - before.tv_sec) * 1000000000 + after.tv_nsec - before.tv_nsec >= nap.tv_nsec);
    }
    return 0;
}
