//! The changes of the master's rules, and which of them its log has enabled.
//!
//! Every replica must replay an old command by the rules under which it was written. A change
//! therefore applies only after the entry that raises its flag. A server raises all flags before it
//! serves, so the rules without a feature only replay old logs.

#[derive(Clone, Copy)]
pub(crate) enum Feature {
    /// Servers drain and adopt replicas, and a commit without writes keeps the chunk's stamp.
    Draining,
    /// The requests of mounts and disks, inherited groups, and placement by capacity.
    Inodes,

    Objects,
    Packs,
    Quotas,
    /// The trash has the names that mounts remove, and the paths of the files that they keep open.
    Removals,
    /// A truncation leaves a short end in the replicas, and copies nothing.
    CutsInPlace,

    /// An object's age counts from its last name or contents.
    Arrivals,
    /// Prefixes differ from folders.
    Folders,
    /// Protection passes to copies and replacements, and public access does not.
    Inheritance,
    /// Undeleting restores objects by their keys, and missing directories with their modes.
    UndeleteByKey,
    /// The parts of open uploads count towards quotas.
    UploadQuotas,

    /// A new file gets its contents and its name in one command.
    Staging,

    Delegations,
    /// A step back of the entries' clock makes no file young.
    EntryClock,
    /// Idle files of more than 32 KiB move into packs.
    LargerPackMembers,
}

/// The features of one flag begin together. Logs may raise flags in any order.
enum Flag {
    /// Raised by the first [`Duty::Drain`](crate::Duty::Drain).
    Upgraded,
    /// Raised by [`Duty::Extend`](crate::Duty::Extend), at feature level 3.
    Extended,
    /// Raised by [`Op::EnableObjects`](crate::inode::Op::EnableObjects).
    Level5,
    /// Raised by [`Op::EnableLevel6`](crate::inode::Op::EnableLevel6).
    Level6,
    /// Raised by the first [`DiskCommand::SkipHandles`](crate::disks::DiskCommand::SkipHandles).
    Level7,
    /// Raised by [`Op::EnableLevel8`](crate::inode::Op::EnableLevel8).
    Level8,
}

impl Feature {
    fn flag(self) -> Flag {
        match self {
            Self::Draining => Flag::Upgraded,
            Self::Inodes => Flag::Extended,
            Self::Objects | Self::Packs | Self::Quotas | Self::Removals | Self::CutsInPlace => {
                Flag::Level5
            }
            Self::Arrivals
            | Self::Folders
            | Self::Inheritance
            | Self::UndeleteByKey
            | Self::UploadQuotas => Flag::Level6,
            Self::Staging => Flag::Level7,
            Self::Delegations | Self::EntryClock | Self::LargerPackMembers => Flag::Level8,
        }
    }
}

/// The raised flags. None is ever lowered.
#[derive(Clone, Copy, Default)]
pub(crate) struct Features(u8);

impl Features {
    pub(crate) fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature.flag() as u8) != 0
    }

    /// Enables `feature`, and the others of its flag.
    pub(crate) fn enable(&mut self, feature: Feature) {
        self.0 |= 1 << feature.flag() as u8;
    }
}
