//! An implementation that `synod-bench` released. The orphan rule keeps it out of `compat/`.

impl From<synod_fs_client::Error> for crate::bench::Error {
    fn from(error: synod_fs_client::Error) -> Self {
        match error {
            synod_fs_client::Error::Unavailable(_) => Self::Unreachable(error.to_string()),
            _ => Self::NotDone(error.to_string()),
        }
    }
}
