//! The `synod` binary; everything is in the library.

use std::process::ExitCode;

use mimalloc::MiMalloc;
use synod_cli::allocator::WithinLimit;

/// With the C library's allocator, freeing memory across threads takes a fifth of a loaded node's
/// time (decision 10).
#[global_allocator]
static ALLOCATOR: WithinLimit<MiMalloc> = WithinLimit::new(MiMalloc);

fn main() -> ExitCode {
    synod::main()
}
