//! Splits the body of a gateway request into JSON objects, and encodes each as a message.

use std::sync::Arc;

use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::{Stream, stream};
use http_body_util::BodyExt;

use super::json;
use crate::call::Peer;
use crate::messages::Schema;
use crate::{Code, Status};

/// The messages in a body. An empty body counts as one empty message.
pub(super) fn messages(
    body: Body,
    schema: &'static Schema,
    max_bytes: usize,
    peer: Arc<Peer>,
) -> impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static {
    let objects = Objects { body, chunk: Bytes::new(), max_bytes, peer };
    Box::pin(stream::try_unfold((objects, true), move |(mut objects, is_first)| async move {
        let message = match objects.next().await? {
            Some(object) => encode(schema, &object, max_bytes)?,
            None if is_first => Bytes::new(),
            None => return Ok(None),
        };
        Ok(Some((message, (objects, false))))
    }))
}

fn encode(schema: &Schema, object: &[u8], max_bytes: usize) -> Result<Bytes, Status> {
    let value = synod_http::parse_json(object).map_err(|error| invalid(error.to_string()))?;
    let message = json::to_message(schema, &value).map_err(|why| invalid(why.into()))?;
    if message.len() > max_bytes { Err(too_large(max_bytes)) } else { Ok(message.into()) }
}

fn invalid(why: String) -> Status {
    Status::new(Code::InvalidArgument, why)
}

fn too_large(max_bytes: usize) -> Status {
    let why = format!("grpc: received message larger than max ({max_bytes})");
    Status::new(Code::ResourceExhausted, why)
}

struct Objects {
    body: Body,
    /// Bytes that were received and not scanned yet.
    chunk: Bytes,
    max_bytes: usize,
    peer: Arc<Peer>,
}

impl Objects {
    /// The text of the next object; `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let (mut object, mut scanner) = (Vec::new(), Scanner::default());
        loop {
            if object.is_empty() {
                self.chunk.advance(self.chunk.len() - self.chunk.trim_ascii_start().len());
            }
            let end = self.chunk.iter().position(|byte| scanner.ends_object(*byte));
            object.extend_from_slice(
                &self.chunk.split_to(end.map_or(self.chunk.len(), |end| end + 1)),
            );
            // Base64 makes an object a third larger than its message.
            if object.len() > 2 * self.max_bytes {
                return Err(too_large(self.max_bytes));
            }
            if end.is_some() {
                return Ok(Some(object));
            }
            let _charge =
                (!object.is_empty()).then(|| self.peer.reserve(object.capacity())).transpose()?;
            match self.body.frame().await {
                Some(Ok(frame)) => self.chunk = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Err(Status::new(Code::Canceled, error.to_string())),
                None if object.is_empty() => return Ok(None),
                None => return Err(invalid("unexpected EOF".into())),
            }
        }
    }
}

/// Finds the end of a JSON object in one pass, however the text is cut into chunks.
#[derive(Default)]
struct Scanner {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    /// Also returns `true` for a first byte that starts no object, which then fails to parse.
    fn ends_object(&mut self, byte: u8) -> bool {
        match (self.is_in_string, byte) {
            (true, _) if self.is_escaped => self.is_escaped = false,
            (true, b'\\') => self.is_escaped = true,
            (_, b'"') => self.is_in_string = !self.is_in_string,
            (false, b'{') => self.depth += 1,
            (false, b'}') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        self.depth == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_and_quotes_within_strings_do_not_end_an_object() {
        let (object, mut scanner) = (r#"{"a":{"b":"}\"}\\"}}"#, Scanner::default());
        let end = format!("{object}{{}}").bytes().position(|byte| scanner.ends_object(byte));
        assert_eq!(end, Some(object.len() - 1));
    }
}
