//! Exercise 1: echo.
//!
//! ```text
//! A client sends   {"type": "echo", "echo": "hello 42"}
//! and expects      {"type": "echo_ok", "echo": "hello 42"}
//! ```
//!
//! The two enums below describe these messages, and serde converts them from and to JSON.
//! `lab.reply(from, Reply::SomeVariant { some_field })` answers a request.
//!
//! Check: `synod lab check 1`

use serde::{Deserialize, Serialize};
use synod_lab::{Lab, Node, Sender};

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    Echo { echo: String },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    EchoOk { echo: String },
}

struct Echo;

impl Node for Echo {
    type Message = Message;

    fn start(_lab: &mut Lab) -> Self {
        Self
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        let Message::Echo { echo } = message;
        // solution: reply with `EchoOk`.
        lab.reply(from, Reply::EchoOk { echo });
        // end
    }
}

fn main() {
    synod_lab::run::<Echo>();
}
