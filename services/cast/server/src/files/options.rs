//! The options of senders and receivers beyond [`Sending`](super::Sending) and
//! [`Receiving`](super::Receiving).

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU8;
use std::time::Duration;

use synod_key::KeyFile;

use super::pacer::MIN_BITS_PER_SECOND;

/// The longest outage that parity can be spread over. Receivers close a transfer after twice this silence.
const MAX_OUTAGE: Duration = Duration::from_secs(30);

/// Further options of a sender. Begin with the default, and set fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SendOptions {
    /// Whether copies get their sources' modes and modification times, as with `cp -p`. Otherwise the
    /// receiver's umask and existing files limit the modes, and only folders carry times.
    pub preserves_attributes: bool,
    /// The group's key, which encrypts and authenticates all datagrams. All receivers need it.
    pub key: Option<KeyFile>,
    /// The sender's UDP port, to which receivers reply. 0, the default, takes any free port.
    pub port: u16,
    /// The hop limit (TTL) of multicast datagrams. With the default of 1, no router forwards them.
    pub hops: NonZeroU8,
    /// The rate limit in bits per second, including IP and UDP headers and the copies for named
    /// receivers. At least 10,000.
    pub rate_bits_per_second: Option<u64>,
    /// Sends without replies, which needs a rate limit. The sender learns nothing about receivers:
    /// its summary lists none, and its progress is the share that was sent.
    pub one_way: Option<OneWay>,
    /// The name of a stream, of 1 to 64 bytes. Only receivers that expect this name take it.
    pub stream_name: Option<String>,
    /// A receiver that answers, but whose disk or output makes no progress for this long, is dropped.
    /// By default it is named in a logged warning, and the others wait for it.
    pub stall_timeout: Option<Duration>,
}

impl Default for SendOptions {
    fn default() -> Self {
        Self {
            preserves_attributes: false,
            key: None,
            port: 0,
            hops: NonZeroU8::MIN,
            rate_bits_per_second: None,
            one_way: None,
            stream_name: None,
            stall_timeout: None,
        }
    }
}

impl SendOptions {
    /// Refuses values that are out of range or contradict each other.
    pub(crate) fn check(&self, config: &super::Sending) -> io::Result<()> {
        let problem = match (self.rate_bits_per_second, self.one_way) {
            (Some(..MIN_BITS_PER_SECOND), _) => "the rate must be at least 10 kbit/s",
            (None, Some(_)) => "a one-way transfer needs a rate",
            (_, Some(OneWay { parity_percent: 101.., .. })) => "the parity must be at most 100 %",
            (_, Some(OneWay { rounds: 0, .. })) => "a one-way transfer needs at least one round",
            (_, Some(_)) if config.receivers > 0 => "a one-way transfer cannot count receivers",
            (_, Some(_)) if self.stall_timeout.is_some() => {
                "a one-way transfer cannot time receivers"
            }
            (_, Some(OneWay { outage: Some(_), parity_percent: ..5, .. })) => {
                "an outage needs a parity of at least 5 %"
            }
            (_, Some(OneWay { outage: Some(outage), .. })) if outage > MAX_OUTAGE => {
                "the outage must be at most 30 s; use further rounds for longer ones"
            }
            _ if self.hops.get() > 1 && !is_routed(config.place.group.ip()) => {
                "routers never forward this group's address, so a hop limit needs another, such as 239.255.77.71 or ff05::7471"
            }
            _ => return Ok(()),
        };
        Err(io::Error::new(io::ErrorKind::InvalidInput, problem))
    }
}

/// Refuses a stream name that is invalid, or is given for files.
pub(crate) fn check_stream_name(name: Option<&str>, is_stream: bool) -> io::Result<()> {
    // The limit lets a refusal with two names fit a receiver's reply.
    let problem = match name.map(str::len) {
        Some(_) if !is_stream => "a stream name applies only to a stream (-), not to files",
        Some(0 | 65..) => "a stream name must have from 1 to 64 bytes",
        Some(_) | None => return Ok(()),
    };
    Err(io::Error::new(io::ErrorKind::InvalidInput, problem))
}

/// Whether a multicast address has a wider scope than one link (RFC 5771, RFC 4291).
fn is_routed(group: IpAddr) -> bool {
    match group {
        IpAddr::V4(group) => !matches!(group.octets(), [224, 0, 0, _]),
        IpAddr::V6(group) => group.octets()[1] & 0x0f > 2,
    }
}

/// The redundancy of a one-way transfer. Begin with the default, and set fields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct OneWay {
    /// The parity that is added to the data, from 0 to 100 per cent. The default of 20 repairs a
    /// random loss of about 10 %.
    pub parity_percent: u32,
    /// The number of times that everything is sent; 1 by default. Further rounds serve receivers
    /// that start late or have an outage.
    pub rounds: u32,
    /// The outage that the parity must outlast, up to 30 s. The sender stays below its rate limit if
    /// necessary. By default this is 0.4 s, unless that would make the transfer more than 3 s longer.
    pub outage: Option<Duration>,
}

impl Default for OneWay {
    fn default() -> Self {
        Self { parity_percent: 20, rounds: 1, outage: None }
    }
}

/// Further options of a receiver. Begin with the default, and set fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReceiveOptions {
    /// Whether the receiver sends nothing at all. It then takes only one-way transfers.
    pub is_silent: bool,
    /// The group's key. Senders without it are ignored.
    pub key: Option<KeyFile>,
    /// The name that a stream must have. Any other stream fails the receiver before it writes anything.
    pub stream_name: Option<String>,
}
