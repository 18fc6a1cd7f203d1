//! Former names, kept for programs that were written against earlier releases.

use tokio::io::{AsyncRead, AsyncWrite};

/// The former name of [`send_and_close`](crate::send_and_close).
#[deprecated(note = "renamed to `send_and_close`")]
pub async fn farewell(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), message: &[u8]) {
    crate::send_and_close(stream, message).await;
}
