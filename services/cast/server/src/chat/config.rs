//! The configuration file of a chat: its processes and its delivery order.

use std::net::SocketAddr;
use std::time::Duration;

use synod_error::{ErrorMessage, bail, message};
use synod_multicast::Order;
use toml::{Table, Value};

use super::python;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    pub ordering: Order,
    /// `host:port` of each process, by its number.
    pub hosts: Vec<String>,
    /// An IP multicast address, used for the processes that it reaches.
    pub multicast: Option<SocketAddr>,
    /// The failure timeout, or `None` for the default.
    pub silence: Option<Duration>,
}

impl Default for Plan {
    /// Six processes on this machine, in causal order.
    fn default() -> Self {
        let hosts = (16_400..16_406).map(|port| format!("127.0.0.1:{port}")).collect();
        Self { ordering: Order::Causal, hosts, multicast: None, silence: None }
    }
}

/// The accepted names of the orders.
const ORDERS: [(&str, Order); 6] = [
    ("total", Order::Total),
    ("causal", Order::Causal),
    ("casual", Order::Causal),
    ("fifo", Order::Fifo),
    ("none", Order::Unordered),
    ("unordered", Order::Unordered),
];

impl Plan {
    /// Parses a `config.toml` or a `config.py`, in UTF-8 or UTF-16 and with any line endings.
    /// The error is a message that names the problem and its location.
    pub fn read(bytes: &[u8]) -> Result<Self, ErrorMessage> {
        let text = text(bytes)?;
        let mut names = match (toml::from_str::<Table>(&text), python::assigned(&text)) {
            (Ok(names), _) | (Err(_), Ok(names)) => names,
            (Err(toml), Err(python)) => {
                let is_python = text.lines().any(|line| {
                    let rest = line.strip_prefix("config").map(str::trim_start);
                    rest.is_some_and(|rest| rest.starts_with(['=', '[', '.']))
                });
                if is_python {
                    bail!("{python}");
                }
                bail!("{}", toml.to_string().trim_end());
            }
        };
        let written = match names.remove("config") {
            Some(Value::Table(config)) => config,
            Some(_) => return Err("config must be {'hosts': […], 'ordering': '…'}".into()),
            None => names,
        };
        Self::of(written)
    }

    fn of(written: Table) -> Result<Self, ErrorMessage> {
        let mut plan = Self::default();
        for (name, value) in written {
            match (&*name.to_lowercase(), value) {
                ("ordering", Value::String(order)) => plan.ordering = order_of(&order)?,
                ("hosts", Value::Array(hosts)) => {
                    plan.hosts = hosts.iter().map(host).collect::<Result<_, _>>()?;
                }
                ("multicast", Value::String(group)) => plan.multicast = Some(group_of(&group)?),
                ("silence_ms", Value::Integer(ms @ 1..=3_600_000)) => {
                    plan.silence = Some(Duration::from_millis(ms.unsigned_abs()));
                }
                ("silence_ms", value) => {
                    bail!("silence_ms must be a number from 1 to 3600000, not {value}");
                }
                ("ordering" | "multicast", value) => {
                    bail!("{name} must be a string in quotes, not {value}");
                }
                ("hosts", value) => bail!("hosts must be a list, not {value}"),
                _ => {
                    bail!(
                        "{name:?} is not a setting: use hosts, ordering, multicast or silence_ms"
                    );
                }
            }
        }
        match plan.hosts.is_empty() {
            true => Err("hosts is empty: it needs \"host:port\" for each process".into()),
            false => Ok(plan),
        }
    }
}

fn order_of(written: &str) -> Result<Order, ErrorMessage> {
    let known = written.trim().to_lowercase();
    let order = ORDERS.iter().find(|(name, _)| *name == known).map(|(_, order)| *order);
    order.ok_or_else(|| {
        message!("there is no ordering {written:?}: it is one of total, causal, fifo, none")
    })
}

fn group_of(written: &str) -> Result<SocketAddr, ErrorMessage> {
    let group = written.trim().parse::<SocketAddr>().ok().filter(|group| group.ip().is_multicast());
    group.ok_or_else(|| {
        message!("{written:?} is not a multicast address with a port, such as 239.255.77.72:7472")
    })
}

/// `"host:port"`, or `["host", port]`.
fn host(written: &Value) -> Result<String, ErrorMessage> {
    let (host, port) = match written {
        Value::String(address) => {
            let (host, port) = address.trim().rsplit_once(':').unwrap_or((address, ""));
            (host.to_owned(), port.parse::<i64>().ok())
        }
        Value::Array(parts) => match &parts[..] {
            [Value::String(host), Value::Integer(port)] => (host.trim().to_owned(), Some(*port)),
            [Value::String(host), Value::String(port)] => {
                (host.trim().to_owned(), port.trim().parse().ok())
            }
            _ => (String::new(), None),
        },
        _ => (String::new(), None),
    };
    let port = port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
    match port {
        Some(port) if !host.is_empty() => {
            let is_bare = host.contains(':') && !host.starts_with('[');
            Ok(if is_bare { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
        }
        _ => Err(message!("{written} is not \"host:port\" with a port from 1 to 65535")),
    }
}

/// Decodes a file's text. Accepts a byte order mark, UTF-16 and typographic quotes.
fn text(bytes: &[u8]) -> Result<String, ErrorMessage> {
    let (text, _, _) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') {
        bail!("the file is not text");
    }
    // Normalize line endings, and the quotes and spaces that word processors insert.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let plain = |character| match character {
        '\u{201c}' | '\u{201d}' | '\u{201e}' => '"',
        '\u{2018}' | '\u{2019}' | '\u{201a}' => '\'',
        '\u{a0}' => ' ',
        other => other,
    };
    Ok(text.chars().map(plain).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOML: &str = "ordering = \"total\"  # causal, total, fifo, none\nhosts = [\"127.0.0.1:16400\", \"127.0.0.1:16401\"]\n";
    const PYTHON: &str = "config = {\n    'hosts': [('127.0.0.1', 16400), ('127.0.0.1', 16401)],\n    'ordering': 'total',\n}\n";

    #[test]
    fn toml_and_python_parse_alike_in_every_encoding() {
        let plan = Plan::read(TOML.as_bytes()).unwrap();
        assert_eq!((plan.ordering, plan.hosts.len()), (Order::Total, 2));
        for text in [TOML, PYTHON] {
            let wide =
                |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
            for saved in [
                text.as_bytes().to_vec(),
                text.trim_end().as_bytes().to_vec(),
                [b"\xef\xbb\xbf", text.as_bytes()].concat(),
                [&b"\xff\xfe"[..], &wide(u16::to_le_bytes)].concat(),
                [&b"\xfe\xff"[..], &wide(u16::to_be_bytes)].concat(),
                text.replace('\n', "\r\n").into_bytes(),
                text.replace('\n', "\r").into_bytes(),
                text.replace('\n', "  \n\n\t\n").into_bytes(),
                text.replace("\"total\"", "\u{201c}Total\u{201d}").into_bytes(),
                text.replace("\"total\"", "'total'").into_bytes(),
            ] {
                let shown = String::from_utf8_lossy(&saved).into_owned();
                assert_eq!(Plan::read(&saved).unwrap(), plan, "{shown}");
            }
        }
    }

    #[test]
    fn omitted_settings_have_defaults() {
        assert_eq!(Plan::read(b"").unwrap(), Plan::default());
        let casual = Plan::read(b"config = {'ordering': 'casual'}").unwrap();
        assert_eq!(casual, Plan { ordering: Order::Causal, ..Plan::default() });
        let six = Plan::read(b"hosts = [['::1', 7], [\"a\", \"8\"], '[::1]:9']").unwrap();
        assert_eq!(six.hosts, ["[::1]:7", "a:8", "[::1]:9"]);
        let group = Plan::read(b"multicast = '239.255.1.2:99'").unwrap().multicast;
        assert_eq!(group, Some(([239, 255, 1, 2], 99).into()));
        let silence = Plan::read(b"silence_ms = 2000").unwrap().silence;
        assert_eq!(silence, Some(Duration::from_secs(2)));
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        for (text, named) in [
            ("ordering = \"random\"", "no ordering \"random\""),
            ("ordering = 1", "must be a string"),
            ("hosts = []", "hosts is empty"),
            ("hosts = [\"localhost\"]", "not \"host:port\""),
            ("hosts = [\"localhost:70000\"]", "65535"),
            ("hosts = \"localhost:1\"", "must be a list"),
            ("orderign = \"total\"", "\"orderign\" is not a setting"),
            ("multicast = \"10.0.0.1:5\"", "not a multicast address"),
            ("silence_ms = 0", "from 1 to"),
            ("hosts = [", "line 1"),
            ("config = open('/etc/passwd')", "not run"),
        ] {
            let error = Plan::read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(named), "{text}: {error}");
        }
        assert!(Plan::read(&[0, 1, 2]).is_err());
    }
}
