//! The ways in which a peer's frames can break the protocol. Each ends the session.

use synod_codec::Malformed;
use synod_codec::frame::FrameError;
use synod_engine::GroupId;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a frame of kind {0}")]
    UnknownKind(u8),
    #[error("a frame of kind {kind}: {cause}")]
    Control { kind: u8, cause: Malformed },
    #[error("a message of {group}: {cause}")]
    Message { group: GroupId, cause: Malformed },
    #[error("a message without its prefix")]
    NoPrefix,
    #[error("a message of {bytes} bytes; at most {max_bytes} are possible")]
    TooLong { bytes: usize, max_bytes: usize },
    #[error("a piece that does not continue the message of {0}")]
    StrayPiece(GroupId),
    #[error("a message arrived without its attachment")]
    NoAttachment,
}
