//! The writer of RESP2 and RESP3 replies.

use std::fmt::Write as _;

use crate::number::{Digits, double_text};

/// Maximum number of a client's bytes that an error message repeats.
const QUOTED_BYTES: usize = 128;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The protocol of a new connection.
    #[default]
    Resp2,
    /// The protocol after `HELLO 3`.
    Resp3,
}

/// Appends replies to a buffer. In RESP2, the types of RESP3 are written as Redis writes them.
#[derive(Debug)]
pub struct Reply<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
    /// The position from which bytes are counted in `skipped_bytes`, and not stored.
    max_position: usize,
    skipped_bytes: usize,
}

impl<'a> Reply<'a> {
    /// A writer that appends to `out`.
    #[inline]
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { out, protocol, max_position: usize::MAX, skipped_bytes: 0 }
    }

    /// Runs `write`, and stores at most `room_bytes` of its replies. The rest is only measured.
    /// Errors: the size of the replies, if they did not fit. The buffer is then as it was before.
    #[inline]
    pub fn within<T>(
        &mut self,
        room_bytes: usize,
        write: impl FnOnce(&mut Self) -> T,
    ) -> Result<T, usize> {
        let start = self.position();
        let outer = self.max_position;
        self.max_position = outer.min(start.saturating_add(room_bytes));
        let result = write(self);
        self.max_position = outer;

        let bytes = self.position() - start;
        if bytes > room_bytes {
            self.rewind(start);
            return Err(bytes);
        }
        Ok(result)
    }

    /// A writer for a part that is [appended](Self::append) later. It has the room that is left.
    pub(crate) fn part<'b>(&self, out: &'b mut Vec<u8>) -> Reply<'b> {
        let max_position = self.max_position.saturating_sub(self.position());
        Reply { max_position, ..Reply::new(out, self.protocol) }
    }

    pub(crate) fn append(&mut self, part: &Reply<'_>) {
        self.raw(part.out);
        self.skipped_bytes += part.skipped_bytes;
    }

    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The length of the buffer, for [`Self::rewind`].
    #[inline]
    pub fn position(&self) -> usize {
        self.out.len() + self.skipped_bytes
    }

    /// The bytes that were stored after `position`.
    pub fn since(&self, position: usize) -> &[u8] {
        self.out.get(position..).unwrap_or_default()
    }

    /// Discards everything that was written after `position`.
    pub fn rewind(&mut self, position: usize) {
        self.skipped_bytes = self.skipped_bytes.min(position.saturating_sub(self.out.len()));
        self.out.truncate(position);
    }

    /// Appends bytes that are already encoded.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        if self.position() + bytes.len() <= self.max_position {
            self.out.extend_from_slice(bytes);
        } else {
            self.skipped_bytes += bytes.len();
        }
    }

    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// Writes a status. Line breaks become spaces.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// Writes an error. `text` starts with its code, such as `ERR`. Line breaks become spaces.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text);
    }

    pub fn integer(&mut self, number: i64) {
        self.header(b':', number);
    }

    pub fn bulk(&mut self, bytes: &[u8]) {
        if self.position() + bytes.len() <= self.max_position {
            self.out.reserve(bytes.len() + 16);
        }
        self.header(b'$', bytes.len() as i64);
        self.raw(bytes);
        self.raw(b"\r\n");
    }

    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes the null that stands for a missing string.
    pub fn null(&mut self) {
        self.raw(self.choose(b"$-1\r\n", b"_\r\n"));
    }

    /// Writes the null that stands for a missing array.
    pub fn null_array(&mut self) {
        self.raw(self.choose(b"*-1\r\n", b"_\r\n"));
    }

    pub fn array(&mut self, length: usize) {
        self.header(b'*', length as i64);
    }

    /// Starts a map of `pairs` keys, each followed by its value.
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.array(2 * pairs),
            Protocol::Resp3 => self.header(b'%', pairs as i64),
        }
    }

    pub fn set(&mut self, length: usize) {
        self.header(self.choose(b"*", b"~")[0], length as i64);
    }

    /// Starts a message of `length` replies that the client has not asked for.
    pub fn push(&mut self, length: usize) {
        self.header(self.choose(b"*", b">")[0], length as i64);
    }

    /// Writes the reply to a command's `HELP`: the subcommands that the cache has.
    pub fn help(&mut self, command: &str, subcommands: &[&str]) {
        self.array(1 + subcommands.len());
        self.simple(&format!("{command} <subcommand> [<arg> ...]. Subcommands are:"));
        subcommands.iter().for_each(|line| self.simple(line));
    }

    /// Writes text that is meant for people, such as the reply of `INFO`.
    pub fn verbatim(&mut self, text: &str) {
        self.verbatim_as(*b"txt", text.as_bytes());
    }

    /// Writes text with the name of its format.
    pub fn verbatim_as(&mut self, format: [u8; 3], text: &[u8]) {
        if self.protocol == Protocol::Resp2 {
            return self.bulk(text);
        }
        self.header(b'=', text.len() as i64 + 4);
        for part in [&format[..], b":", text, b"\r\n"] {
            self.raw(part);
        }
    }

    pub fn double(&mut self, number: f64) {
        self.number_text(b',', &double_text(number));
    }

    /// Writes an integer of any size, given by its digits.
    pub fn big_number(&mut self, digits: &str) {
        self.number_text(b'(', &digits.replace(['\r', '\n'], " "));
    }

    pub fn boolean(&mut self, value: bool) {
        match self.protocol {
            Protocol::Resp2 => self.integer(value.into()),
            Protocol::Resp3 => self.raw(if value { b"#t\r\n" } else { b"#f\r\n" }),
        }
    }

    pub fn too_long(&mut self, max_bytes: usize) {
        self.error(&too_long(max_bytes));
    }

    pub fn wrong_arity(&mut self, name: &str) {
        self.error(&wrong_arity(name));
    }

    pub fn unknown_command(&mut self, args: &[&[u8]]) {
        let mut listed = String::new();
        for arg in args.iter().skip(1) {
            if listed.len() >= QUOTED_BYTES {
                break;
            }
            let _ = write!(listed, "'{}' ", quoted(arg));
        }
        let name = quoted(args.first().copied().unwrap_or_default());
        let reason = match name.to_ascii_lowercase().as_str() {
            name if name.starts_with("geo") => "synod has no geo commands",
            "fcall" | "fcall_ro" => "synod has no functions",
            name if name == "module" || name.contains('.') => "synod has no modules",
            "save" | "bgsave" | "bgrewriteaof" | "lastsave" => {
                "the durable mode stores each write, and `synod backup` saves a copy"
            }
            "replicaof" | "slaveof" | "sync" | "psync" | "migrate" => {
                "`synod redis import` copies keys from another server"
            }
            "sentinel" | "failover" => {
                "Sentinel has a port of its own; see `sentinel_address` in [redis]"
            }
            "acl" => "users are managed with `synod users` and `synod roles`",
            _ => {
                return self.error(&format!(
                    "ERR unknown command '{name}', with args beginning with: {listed}"
                ));
            }
        };
        self.error(&format!("ERR unknown command '{name}': {reason}"));
    }

    pub fn unknown_subcommand(&mut self, args: &[&[u8]]) {
        let [name, subcommand] = [0, 1].map(|at| quoted(args.get(at).copied().unwrap_or_default()));
        let name = name.to_uppercase();
        self.error(&format!("ERR unknown subcommand '{subcommand}'. Try {name} HELP."));
    }

    fn choose(&self, resp2: &'static [u8], resp3: &'static [u8]) -> &'static [u8] {
        if self.protocol == Protocol::Resp2 { resp2 } else { resp3 }
    }

    fn number_text(&mut self, marker: u8, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => self.line(marker, text),
        }
    }

    #[inline]
    fn header(&mut self, marker: u8, number: i64) {
        let digit = |number: i64| b'0' + number as u8;
        match number {
            0..10 => self.raw(&[marker, digit(number), b'\r', b'\n']),
            10..100 => self.raw(&[marker, digit(number / 10), digit(number % 10), b'\r', b'\n']),
            _ => {
                self.raw(&[marker]);
                self.raw(Digits::new(number).as_bytes());
                self.raw(b"\r\n");
            }
        }
    }

    fn line(&mut self, marker: u8, text: &str) {
        if self.position() + text.len() + 3 > self.max_position {
            self.skipped_bytes += text.len() + 3;
            return;
        }
        self.out.push(marker);
        self.out.extend(text.bytes().map(|byte| if b"\r\n".contains(&byte) { b' ' } else { byte }));
        self.raw(b"\r\n");
    }
}

pub(crate) fn too_long(max_bytes: usize) -> String {
    format!("ERR reply is longer than {max_bytes} bytes; ask for less")
}

pub(crate) fn wrong_arity(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}

/// The start of a client's argument, for an error message.
pub(crate) fn quoted(arg: &[u8]) -> String {
    String::from_utf8_lossy(&arg[..arg.len().min(QUOTED_BYTES)]).into_owned()
}
