// The guest of the logs in this folder. For each byte of input, it makes the calls whose results
// have changed since log format 1. At the end, it leaves more changes than fit into one window.
//
//     clang --target=wasm32-wasi -Os -nostartfiles -Wl,--strip-all,-z,stack-size=4096 -o guest.wasm guest.c

#include <wasi/api.h>

enum { FOLDER = 3 };

void _start(void) {
    uint8_t byte;
    __wasi_fd_t file;
    __wasi_size_t size;
    __wasi_fdstat_t rights;
    __wasi_filestat_t status;
    int errors = __wasi_path_open(FOLDER, 0, "made", __WASI_OFLAGS_CREAT, -1, -1, 0, &file);
    errors |= __wasi_path_unlink_file(FOLDER, "doomed");
    while (!__wasi_fd_read(0, &(__wasi_iovec_t){&byte, 1}, 1, &size) && size) {
        errors |= __wasi_fd_fdstat_get(FOLDER, &rights);
        errors |= __wasi_path_filestat_get(FOLDER, 0, "sub", &status);
        errors |= __wasi_path_link(FOLDER, 0, "made", FOLDER, "link/");
        errors |= __wasi_path_unlink_file(FOLDER, "link");
        errors |= __wasi_fd_write(file, &(__wasi_ciovec_t){&byte, 1}, 1, &size);
        errors |= __wasi_fd_sync(file);
        errors |= __wasi_fd_write(1, &(__wasi_ciovec_t){&byte, 1}, 1, &size);
    }
    errors |= __wasi_path_open(FOLDER, 0, "large", __WASI_OFLAGS_CREAT, -1, -1, 0, &file);
    __wasi_proc_exit(errors | __wasi_fd_filestat_set_size(file, 600000));
}
