//! The `synod` binary; everything is in the library.

use std::process::ExitCode;

/// With the C library's allocator, freeing memory across threads takes a fifth of a loaded node's
/// time (decision 10).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    synod::main()
}
