// slow-disk IMAGE FLUSH_US: mounts a view of the file IMAGE over that file. Each sync of the view takes FLUSH_US microseconds.
//
// A loop device turns each flush into a sync of its file, so a file system in IMAGE then has a slow disk. All programs
// are slowed alike, however they sync. Other requests wait during a flush. Nothing is flushed to the real disk.
// The program goes into the background, and ends when IMAGE is unmounted.
#define FUSE_USE_VERSION 31
#define _FILE_OFFSET_BITS 64

#include <errno.h>
#include <fcntl.h>
#include <fuse3/fuse.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int image;
static useconds_t flush_us;

// FUSE expects the negated number of an error.
static int outcome(ssize_t result) { return result < 0 ? -errno : result; }

static int view_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
    return outcome(fstat(image, status));
}

static int view_open(const char *path, struct fuse_file_info *file) {
    // The image has its own pages in the cache, and the view needs no second copy.
    file->direct_io = 1;
    return 0;
}

static int view_read(const char *path, char *bytes, size_t count, off_t offset, struct fuse_file_info *file) {
    return outcome(pread(image, bytes, count, offset));
}

static int view_write(const char *path, const char *bytes, size_t count, off_t offset, struct fuse_file_info *file) {
    return outcome(pwrite(image, bytes, count, offset));
}

static int view_fsync(const char *path, int is_data_only, struct fuse_file_info *file) {
    return outcome(usleep(flush_us));
}

int main(int count, char **arguments) {
    if (count != 3 || atoi(arguments[2]) <= 0) {
        fputs("usage: slow-disk IMAGE FLUSH_US\n", stderr);
        return 2;
    }
    flush_us = atoi(arguments[2]);
    image = open(arguments[1], O_RDWR);
    if (image < 0) {
        perror(arguments[1]);
        return 1;
    }

    const struct fuse_operations operations = {
        .getattr = view_getattr, .open = view_open, .read = view_read, .write = view_write, .fsync = view_fsync,
    };
    char *fuse_arguments[] = {arguments[0], "-s", arguments[1], NULL};
    return fuse_main(3, fuse_arguments, &operations, NULL);
}
