//! A caller, and its clients of all protocols. They send requests as the table writes them, without
//! the checks of a client library, and return each answer as text that starts with `<STATUS>`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use serde_json::from_str;
use synod_client::wire::{FromServer, HELLO, write_admin, write_operation};
use synod_kv_core::wire::{self, Outcome};
use synod_tls::{Connector, Stream};
use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_core::{Handshake, Op};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::table::Protocol;
use crate::cluster::TIMEOUT;
use crate::s3::{Keys, sign};

type Connection = BufReader<Stream>;

/// Ends a request after which the connection cannot be used again. Of a stream, only the start is read.
const ENDLESS: &str = " ...";
const MAX_REDIRECTS: usize = 4;

#[derive(Clone)]
pub(super) struct Caller {
    /// The name in the table.
    pub(super) name: &'static str,
    pub(super) connector: Connector,
    /// The owner of the caller's sockets, if that is not the test's user.
    pub(super) uid: Option<u32>,
    pub(super) is_proxy: bool,
    pub(super) is_console: bool,
    /// The console's session at each HTTP address.
    pub(super) cookies: BTreeMap<String, String>,
    pub(super) keys: Option<Keys>,
    /// The password of Redis.
    pub(super) password: Option<&'static str>,
    /// The open connections by address. A handshake for each request would take most of the time.
    pub(super) idle: Rc<RefCell<BTreeMap<String, Connection>>>,
}

struct Answer {
    text: String,
    /// The address to which the caller is sent, with the new path if the protocol has paths.
    redirect: Option<String>,
    is_reusable: bool,
}

impl Answer {
    fn new(is_ok: bool, text: &str, is_reusable: bool) -> Self {
        let status = if is_ok { "ok" } else { "error" };
        Self { text: format!("<{status}> {text}"), redirect: None, is_reusable }
    }
}

impl Caller {
    pub(super) fn new(name: &'static str, connector: Connector) -> Self {
        Self {
            name,
            connector,
            uid: None,
            is_proxy: false,
            is_console: false,
            cookies: BTreeMap::new(),
            keys: None,
            password: None,
            idle: Rc::default(),
        }
    }

    pub(super) fn as_console(&self) -> Self {
        Self { is_console: true, idle: Rc::default(), ..self.clone() }
    }

    pub(super) fn speaks(&self, protocol: Protocol) -> bool {
        match protocol {
            Protocol::Http => true,
            Protocol::Etcd | Protocol::S3 => !self.is_console,
            _ => !self.is_console && !self.is_proxy,
        }
    }

    /// Sends a request, and follows redirects as the same caller.
    pub(super) async fn call(&self, protocol: Protocol, address: &str, request: &str) -> String {
        let mut address = address.to_owned();
        let mut request = request.to_owned();
        for _ in 0..MAX_REDIRECTS {
            let answer = match timeout(TIMEOUT, self.exchange(protocol, &address, &request)).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => return format!("<{:?}> {error}", error.kind()),
                Err(_) => return "<TimedOut>".into(),
            };
            let Some(location) = answer.redirect else { return answer.text };
            let (next, path) = location.split_at(location.find('/').unwrap_or(location.len()));
            if !path.is_empty() {
                request = request.replacen(request.split(' ').nth(1).unwrap(), path, 1);
            }
            address = next.into();
        }
        "<Redirected>".into()
    }

    async fn exchange(&self, protocol: Protocol, address: &str, text: &str) -> io::Result<Answer> {
        let key = format!("{protocol:?} {address}");
        let mut idle = self.idle.borrow_mut().remove(&key);
        loop {
            let is_new = idle.is_none();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.connect(protocol, address).await?,
            };
            let request = text.trim_end_matches(ENDLESS);
            let is_endless = request != text;
            let answer = match protocol {
                Protocol::Http | Protocol::Etcd | Protocol::S3 => {
                    let encoded = self.encode_http(protocol, address, request);
                    http(&mut connection, &encoded, is_endless).await
                }
                Protocol::Resp => resp(&mut connection, request).await,
                Protocol::ZooKeeper => zookeeper(&mut connection, request).await,
                Protocol::Word => word(&mut connection, request).await,
                Protocol::Native => native(&mut connection, request).await,
            };
            match answer {
                // The server may have closed the connection while it was idle.
                Err(_) if !is_new => {}
                Ok(answer) if answer.is_reusable && !is_endless => {
                    self.idle.borrow_mut().insert(key, connection);
                    return Ok(answer);
                }
                answer => return answer,
            }
        }
    }

    async fn connect(&self, protocol: Protocol, address: &str) -> io::Result<Connection> {
        let stream = match self.uid {
            Some(uid) => socket_of(uid)?.connect(address.parse().unwrap()).await?.into(),
            None => self.connector.connect(address).await?,
        };
        stream.socket().set_nodelay(true)?;
        let mut connection = BufReader::new(stream);

        if let (Protocol::Resp, Some(password)) = (protocol, self.password) {
            resp(&mut connection, &format!("AUTH {password}")).await?;
        }
        if protocol == Protocol::ZooKeeper {
            let handshake = Handshake {
                last_zxid: 0,
                timeout_ms: 40_000,
                session: 0,
                password: [0; 16],
                read_only: None,
            };
            let mut frame = Vec::new();
            handshake.write(&mut frame);
            send(&mut connection, &frame).await?;
            zookeeper_frame(&mut connection).await?;
        }
        Ok(connection)
    }

    /// Encodes `METHOD TARGET [+NAME:VALUE]... [BODY]`. A request of S3 starts with its operation.
    fn encode_http(&self, protocol: Protocol, address: &str, request: &str) -> Vec<u8> {
        let mut words = request.split(' ').skip(usize::from(protocol == Protocol::S3)).peekable();
        let line = format!("{} {}", words.next().unwrap(), words.next().unwrap());
        let mut headers = vec![("host", address)];
        while let Some(header) = words.next_if(|word| word.starts_with('+')) {
            headers.push(header[1..].split_once(':').unwrap());
        }
        let body = unescape(&Vec::from_iter(words).join(" "));

        headers
            .extend(body.starts_with(['{', '[']).then_some(("content-type", "application/json")));
        headers.extend(self.is_proxy.then_some(("x-forwarded-for", "192.0.2.1")));
        headers.extend(self.is_console.then_some(("synod-console", "1")));
        headers.extend(self.cookies.get(address).map(|cookie| ("cookie", cookie.as_str())));
        let keys = self.keys.as_ref().filter(|_| protocol == Protocol::S3);
        sign(&format!("{line} {body}"), &headers, keys)
    }
}

/// A socket belongs to the user of the thread that creates it.
fn socket_of(uid: u32) -> io::Result<TcpSocket> {
    let create = std::thread::spawn(move || {
        #[cfg(target_os = "linux")]
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(uid))?;
        assert_eq!(rustix::process::geteuid().as_raw(), uid, "only Linux has users per thread");
        TcpSocket::new_v4()
    });
    create.join().unwrap()
}

/// Replaces each `%XX` with that ASCII character.
fn unescape(text: &str) -> String {
    let mut parts = text.split('%');
    let mut plain = parts.next().unwrap().to_owned();
    for part in parts {
        plain.push(u8::from_str_radix(&part[..2], 16).unwrap().into());
        plain += &part[2..];
    }
    plain
}

async fn send(connection: &mut Connection, bytes: &[u8]) -> io::Result<()> {
    connection.write_all(bytes).await?;
    connection.flush().await
}

async fn read_line(connection: &mut Connection) -> io::Result<String> {
    let mut line = String::new();
    match connection.read_line(&mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}

async fn read_text(connection: &mut Connection, length: usize) -> io::Result<String> {
    let mut bytes = vec![0; length];
    connection.read_exact(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into())
}

async fn http(connection: &mut Connection, request: &[u8], is_endless: bool) -> io::Result<Answer> {
    send(connection, request).await?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head += &read_line(connection).await?;
    }
    let status = &head[9..12];
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));

    let mut body = String::new();
    if request.starts_with(b"HEAD") {
        // The headers describe a body that is not sent.
    } else if let Some(length) = header("content-length: ") {
        body = read_text(connection, length.parse().unwrap()).await?;
    } else if header("transfer-encoding: ").is_some() {
        loop {
            let length = usize::from_str_radix(read_line(connection).await?.trim(), 16).unwrap();
            body += &read_text(connection, length).await?;
            read_line(connection).await?;
            if length == 0 || is_endless {
                break;
            }
        }
    }

    // A location without a path is itself the answer of Mesos's `/redirect`.
    let location = header("location: ").and_then(|url| Some(url.split_once("//")?.1));
    let redirect = location.filter(|location| status == "307" && location.contains('/'));
    Ok(Answer {
        text: format!("<{status}> {head}{body}"),
        redirect: redirect.map(Into::into),
        is_reusable: status != "101",
    })
}

/// Sends commands that `; ` separates. The last reply decides the status.
async fn resp(connection: &mut Connection, commands: &str) -> io::Result<Answer> {
    let mut text = String::new();
    let mut is_ok = false;
    for command in commands.split("; ") {
        let mut request = Vec::new();
        synod_redis_client::encode(&mut request, &Vec::from_iter(command.split(' ').map(unescape)));
        send(connection, &request).await?;

        let start = text.len();
        let mut missing = 1;
        while missing > 0 {
            let line = read_line(connection).await?;
            text += &line;
            missing -= 1;
            match (&line[..1], line[1..].trim().parse::<usize>()) {
                ("*", Ok(elements)) => missing += elements,
                ("$", Ok(length)) => text += &read_text(connection, length + 2).await?,
                _ => {}
            }
        }
        is_ok = !text[start..].starts_with('-');

        // After an error the server may have closed the connection.
        if !is_ok {
            break;
        }
    }
    let moved = text.split_once("-MOVED ").and_then(|(_, rest)| rest.split_whitespace().nth(1));
    Ok(Answer { redirect: moved.map(Into::into), ..Answer::new(is_ok, &text, true) })
}

async fn zookeeper_frame(connection: &mut Connection) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; connection.read_u32().await? as usize];
    connection.read_exact(&mut frame).await?;
    Ok(frame)
}

/// Sends `OPERATION FIELD...`. A field is an int, a long as `1L`, a boolean, bytes without a length
/// as `=BYTES`, or a string.
async fn zookeeper(connection: &mut Connection, request: &str) -> io::Result<Answer> {
    /// The code of `NoAuth`, which a `Multi` has in the result of the refused part.
    const NO_AUTH: [u8; 4] = (-102_i32).to_be_bytes();
    /// The xid of a watch's event.
    const EVENT: [u8; 4] = (-1_i32).to_be_bytes();

    let mut words = request.split(' ');
    let wanted = format!("Ok({})", words.next().unwrap());
    let name_of = |code: i32| format!("{:?}", Op::split(&[[0; 4], code.to_be_bytes()].concat()).1);
    let code = (-20..200).find(|code| name_of(*code) == wanted).expect("the operation exists");

    let mut body = Vec::<u8>::new();
    body.int(1).int(code);
    for word in words {
        let long = word.strip_suffix('L').and_then(|number| number.parse().ok());
        match (word.parse(), long, word.parse(), word.strip_prefix('=')) {
            (Ok(int), ..) => body.int(int),
            (_, Some(long), ..) => body.long(long),
            (_, _, Ok(boolean), _) => body.boolean(boolean),
            (.., Some(bytes)) => body.raw(bytes.as_bytes()),
            _ => body.text(&unescape(word)),
        };
    }
    let mut frame = Vec::<u8>::new();
    frame.bytes(&body);
    send(connection, &frame).await?;

    let mut events = String::new();
    loop {
        let frame = zookeeper_frame(connection).await?;
        // The header has the xid, the last zxid and the error.
        let (header, body) = frame.split_at(16);
        events += &String::from_utf8_lossy(body);
        if header.starts_with(&EVENT) {
            continue;
        }
        let is_refused =
            request.starts_with("Multi") && body.windows(4).any(|code| code == NO_AUTH);
        let error = if is_refused { NO_AUTH } else { header[12..].try_into().unwrap() };
        let error = i32::from_be_bytes(error);
        return Ok(Answer::new(error == 0, &format!("code {error}: {events}"), true));
    }
}

async fn word(connection: &mut Connection, word: &str) -> io::Result<Answer> {
    send(connection, word.as_bytes()).await?;
    let mut text = String::new();
    connection.read_to_string(&mut text).await?;
    Ok(Answer::new(true, &text, false))
}

/// Sends `KIND [JSON]`, where the JSON is the content of that kind of request.
async fn native(connection: &mut Connection, request: &str) -> io::Result<Answer> {
    let (kind, json) = request.split_once(' ').unwrap_or((request, ""));
    let mut frames = Vec::new();
    let out = &mut frames;
    HELLO.write_frame(out);
    match kind {
        "Write" => wire::write_command(1, &from_str(json)?, out),
        "Read" => wire::write_query(1, &from_str(json)?, out),
        "Stale" => wire::write_stale(1, &from_str(json)?, from_str("0")?, out),
        "Evaluate" => wire::write_read(1, &from_str(json)?, None, out),
        "Operate" => write_operation(HELLO.newest, 1, &from_str(json)?, out),
        "Watch" => wire::write_watch(1, &from_str(json)?, out),
        "Services" => wire::write_services(1, out),
        "Status" => wire::write_status(1, out),
        "Admin" => write_admin(json.as_bytes(), out),
        "Cancel" => {
            // The cancellation of an unknown watch has no reply.
            wire::write_cancel(1, out);
            wire::write_status(2, out);
        }
        other => panic!("there is no request {other}"),
    }
    send(connection, &frames).await?;

    let mut input = BytesMut::new();
    loop {
        let Some(message) = FromServer::read(&mut input).unwrap() else {
            if connection.read_buf(&mut input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            continue;
        };
        let text = format!("{message:?}");
        let is_ok =
            !["BadRequest", "Denied", "Refused", "Goodbye"].iter().any(|word| text.contains(word));
        let mut answer = Answer::new(is_ok, &text, false);
        match message {
            FromServer::Hello(_) | FromServer::Welcome(_) | FromServer::Members(_) => continue,
            FromServer::Reply(reply) => {
                if let Outcome::Refused { leader: Some(leader), .. } = reply.outcome {
                    answer.redirect = leader.address.filter(|_| text.contains("NotLeader"));
                }
            }
            _ => {}
        }
        return Ok(answer);
    }
}
