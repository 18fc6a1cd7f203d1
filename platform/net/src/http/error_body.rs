//! The body of an error response of synod's servers: `{"error": "..."}`.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct ErrorBody {
    error: String,
}

impl ErrorBody {
    /// The body with this message, and a line end.
    pub fn line(message: impl Display) -> String {
        let body = Self { error: message.to_string() };
        serde_json::to_string(&body).expect("a string is valid JSON") + "\n"
    }

    /// The message in a body. `None` if the body has another form, such as a proxy's page.
    pub fn message(body: &[u8]) -> Option<String> {
        serde_json::from_slice::<Self>(body).ok().map(|body| body.error)
    }
}
