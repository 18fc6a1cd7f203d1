//! The reasons why a volume cannot be used, with advice.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use synod_engine::NodeId;
use synod_io::fault::FaultKind;

use super::{LOG, Marker, Volume};
use crate::{IdentityError, StartError};

/// A volume that a node cannot use. This is never damage. Nothing was changed.
#[derive(Debug)]
pub struct VolumeFault(Box<Details>);

#[derive(Debug)]
struct Details {
    /// The node's directory. It is absolute, because advice is followed in another shell.
    dir: PathBuf,
    volume: Volume,
    cause: Cause,
}

#[derive(Debug)]
pub(super) enum Cause {
    Missing,
    /// The folder has the data from before the volume was moved.
    OldCopy,
    Foreign(Marker),
    /// The log belongs to another directory, of this node.
    OtherLog(NodeId),
    /// The volume has been used, but the node's directory has no identity.
    NoIdentity,
    Inaccessible(io::Error),
}

impl VolumeFault {
    pub(super) fn new(dir: &Path, volume: &Volume, cause: Cause) -> Self {
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        Self(Box::new(Details { dir, volume: volume.clone(), cause }))
    }

    /// The node's own volume is also absent if another is in its place.
    pub fn kind(&self) -> FaultKind {
        match self.0.cause {
            Cause::Inaccessible(_) => FaultKind::Inaccessible,
            _ => FaultKind::Absent,
        }
    }

    pub fn path(&self) -> &Path {
        &self.0.volume.path
    }

    /// A description without paths, for callers that are not identified.
    pub fn summary(&self) -> String {
        let name = self.0.volume.name;
        match self.0.cause {
            Cause::Missing => format!("its volume {name} is empty or gone"),
            Cause::OldCopy => format!("its volume {name} is an old copy"),
            Cause::Foreign(_) | Cause::OtherLog(_) => format!("its volume {name} is not its own"),
            Cause::NoIdentity => format!("it has its volume {name}, but no identity.toml"),
            Cause::Inaccessible(_) => format!("its volume {name} is inaccessible"),
        }
    }
}

impl fmt::Display for VolumeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const OWN: &str = "nothing was changed; put this node's own volume there";
        let Details { dir, volume, cause } = &*self.0;
        let dir = dir.display();
        let name = volume.name;
        let path = volume.path.display();
        let replace = format!("if it is lost for good, run `synod repair {dir} --replaced {name}`");
        match cause {
            Cause::Missing => write!(
                f,
                "{path} is empty or gone, though it was this node's volume {name}; nothing was \
                 changed; mount it or put it back; {replace}"
            ),
            Cause::OldCopy => write!(
                f,
                "{path} is not the folder that this node last used as its volume {name}, and may be \
                 an old copy; nothing was changed; mount the volume or put it back; {replace}"
            ),
            Cause::Foreign(Marker { volume, node, founding, .. }) => {
                let founding = founding.map(|id| format!(" of founding {id}")).unwrap_or_default();
                write!(f, "{path} is the volume {volume} of node {}{founding}; {OWN}", node.0)
            }
            Cause::OtherLog(NodeId(node)) => {
                write!(f, "{path} is the log of another directory, of node {node}; {OWN}")
            }
            Cause::NoIdentity => {
                write!(
                    f,
                    "{dir}/identity.toml is missing, though a node has used {path}; nothing was \
                     changed; mount the data directory or put the file back; if it is lost for good, "
                )?;
                if volume.path.join("identity.toml.copy").exists() {
                    return write!(
                        f,
                        "run `cp -p {dir}/log/identity.toml.copy {dir}/identity.toml`"
                    );
                }
                if volume.is_of_service() {
                    write!(f, "set join = true and replace this member, or ")?;
                }
                write!(f, "move the contents of {path} away, and start the node again")
            }
            Cause::Inaccessible(error) => {
                write!(f, "{path} cannot be used: {error}; nothing was changed")
            }
        }
    }
}

impl std::error::Error for VolumeFault {}

impl From<VolumeFault> for io::Error {
    fn from(fault: VolumeFault) -> Self {
        let kind = match &fault.0.cause {
            Cause::Inaccessible(error) => error.kind(),
            _ => io::ErrorKind::NotFound,
        };
        Self::new(kind, fault)
    }
}

impl From<VolumeFault> for StartError {
    fn from(fault: VolumeFault) -> Self {
        match &*fault.0 {
            Details { volume, cause: Cause::Missing, .. } if volume.name == LOG => {
                IdentityError::LogGone { dir: volume.path.clone() }.into()
            }
            Details { dir, .. } => Self::Io { path: dir.clone(), error: fault.into() },
        }
    }
}
