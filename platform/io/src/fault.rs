//! The one classification of failures to read stored data. Only damage permits a repair.

use std::io;

use rustix::io::Errno;

/// The folder that `mkfs` leaves at the top of a volume. Only root may read it.
pub const LOST_AND_FOUND: &str = "lost+found";

/// The errors for an unreadable sector, and for a file system's own failed checks.
const DAMAGE: &[Errno] = &[
    Errno::IO,
    Errno::BADMSG,
    #[cfg(target_os = "linux")]
    Errno::UCLEAN,
];

/// The reason why stored data cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultKind {
    /// The file is missing. Its volume may be mounted later.
    Absent,
    /// The file cannot be used now, for example because of its owner or a lack of descriptors.
    Inaccessible,
    /// The contents are wrong, or the disk reports that it cannot read them.
    Damaged,
}

impl FaultKind {
    /// Classifies `error`. Code that finds wrong contents reports [`io::ErrorKind::InvalidData`].
    pub fn of(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Absent,
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::Damaged,
            _ if Errno::from_io_error(error).is_some_and(|errno| DAMAGE.contains(&errno)) => {
                Self::Damaged
            }
            // An unknown error proves nothing about the contents.
            _ => Self::Inaccessible,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrong_or_unreadable_contents_are_damage() {
        assert_eq!(FaultKind::of(&Errno::NOENT.into()), FaultKind::Absent);
        assert_eq!(FaultKind::of(&Errno::IO.into()), FaultKind::Damaged);
        assert_eq!(FaultKind::of(&io::ErrorKind::InvalidData.into()), FaultKind::Damaged);
        assert_eq!(FaultKind::of(&Errno::BADMSG.into()), FaultKind::Damaged);
        for errno in [Errno::ACCESS, Errno::ROFS, Errno::MFILE, Errno::STALE, Errno::ISDIR] {
            assert_eq!(FaultKind::of(&errno.into()), FaultKind::Inaccessible, "{errno}");
        }
    }
}
