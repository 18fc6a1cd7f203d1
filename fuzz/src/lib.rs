//! Code shared by the fuzz targets in `fuzz_targets/`.

pub mod memory;
