//! Ethernet frames: parsing, building, and changing a TCP header in place.
//!
//! Every frame begins with a `virtio_net_hdr`, as on a Linux TAP device or packet socket. With it,
//! a frame may exceed the MTU, and its checksum may be left to the network card.

use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

const VIRTIO_BYTES: usize = 10;
/// Flag of the virtio header: the TCP checksum covers only the pseudo-header so far.
const NEEDS_CHECKSUM: u8 = 1;
/// Flag of the virtio header: the network card has verified the TCP checksum.
const IS_VERIFIED: u8 = 2;
/// The offset of the Ethernet payload.
const PAYLOAD: usize = VIRTIO_BYTES + 14;
/// The size of an IP header or a TCP header without options.
const HEADER_BYTES: usize = 20;
const IPV4: [u8; 2] = [8, 0];
const ARP: [u8; 2] = [8, 6];
const ICMP: u8 = 1;
const TCP: u8 = 6;

pub const MAX_FRAME_BYTES: usize = PAYLOAD + u16::MAX as usize;

pub mod flags {
    /// The sender has no more data.
    pub const FIN: u8 = 1;
    /// The sender opens the connection.
    pub const SYN: u8 = 2;
    /// The sender resets the connection.
    pub const RST: u8 = 4;
    /// The acknowledgement number is valid.
    pub const ACK: u8 = 16;
}

/// The addresses of one end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Station {
    /// The MAC address of this end, or of the router that leads to it.
    pub mac: [u8; 6],
    pub ip: [u8; 4],
    pub port: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Header {
    pub from: Station,
    pub to: Station,
    pub seq: u32,
    pub ack: u32,
    /// A set of [`flags`].
    pub flags: u8,
    /// The receive window, not scaled.
    pub window: u16,
    /// The option for the maximum segment size. Only a SYN has options.
    pub mss: Option<u16>,
    /// The option for the window scale.
    pub scale: Option<u8>,
}

/// A TCP segment within a frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Segment {
    pub header: Header,
    /// The range of the frame that holds the data.
    pub data: Range<usize>,
    /// The offset of the TCP header in the frame.
    start: usize,
}

/// A well-formed frame of a supported protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// TCP over IPv4.
    Tcp(Segment),
    /// ARP or ICMP. The kernel checks and handles these.
    Control,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// The ones' complement sum of RFC 1071. Only the last part may have an odd length.
fn sum(parts: &[&[u8]]) -> u16 {
    let mut sum = 0;
    for part in parts {
        let (words, rest) = part.as_chunks();
        sum += words.iter().map(|word| u64::from(u16::from_be_bytes(*word))).sum::<u64>();
        sum += rest.first().map_or(0, |byte| u64::from(*byte) << 8);
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    sum as u16
}

/// The sum of a TCP segment and its pseudo-header.
fn tcp_sum(ip_header: &[u8], segment: &[u8]) -> u16 {
    sum(&[&ip_header[12..20], &[0, TCP], &(segment.len() as u16).to_be_bytes(), segment])
}

impl Frame {
    /// Parses a frame. Returns `None` if it is malformed, damaged, a fragment, or of another protocol.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        match field(frame, PAYLOAD - 2)? {
            ARP => return Some(Self::Control),
            IPV4 => {}
            _ => return None,
        }
        let packet =
            frame[PAYLOAD..].get(..u16::from_be_bytes(field(frame, PAYLOAD + 2)?).into())?;
        let (ip, tcp) = packet.split_at_checked(usize::from(packet.first()? & 15) * 4)?;
        let is_fragment = u16::from_be_bytes(field(ip, 6)?) & 0x3fff != 0;
        if ip.len() < HEADER_BYTES || ip[0] >> 4 != 4 || is_fragment || sum(&[ip]) != 0xffff {
            return None;
        }
        if ip[9] != TCP {
            return (ip[9] == ICMP).then_some(Self::Control);
        }
        let options = tcp.get(HEADER_BYTES..usize::from(tcp.get(12)? >> 4) * 4)?;
        if frame[0] & (NEEDS_CHECKSUM | IS_VERIFIED) == 0 && tcp_sum(ip, tcp) != 0xffff {
            return None;
        }
        let station = |mac_at, ip_at, port_at| {
            let port = u16::from_be_bytes(field(tcp, port_at)?);
            Some(Station { mac: field(frame, VIRTIO_BYTES + mac_at)?, ip: field(ip, ip_at)?, port })
        };
        let mut header = Header {
            from: station(6, 12, 0)?,
            to: station(0, 16, 2)?,
            seq: u32::from_be_bytes(field(tcp, 4)?),
            ack: u32::from_be_bytes(field(tcp, 8)?),
            flags: tcp[13],
            window: u16::from_be_bytes(field(tcp, 14)?),
            mss: None,
            scale: None,
        };
        if header.has(flags::SYN) {
            header.parse_options(options)?;
        }
        let start = PAYLOAD + ip.len();
        let data = start + HEADER_BYTES + options.len()..start + tcp.len();
        Some(Self::Tcp(Segment { header, data, start }))
    }
}

impl Segment {
    /// The number of sequence numbers that the segment takes.
    pub fn length(&self) -> u64 {
        let [syn, fin] = [flags::SYN, flags::FIN].map(|flag| u64::from(self.header.has(flag)));
        self.data.len() as u64 + syn + fin
    }

    /// Replaces the acknowledgement number and the window in this segment's frame.
    pub fn rewrite(&self, frame: &mut [u8], ack: u32, window: u16) {
        let has_checksum = frame[0] & NEEDS_CHECKSUM == 0;
        let tcp = &mut frame[self.start..];
        let old_sum = sum(&[&tcp[8..16]]);
        tcp[8..12].copy_from_slice(&ack.to_be_bytes());
        tcp[14..16].copy_from_slice(&window.to_be_bytes());
        if has_checksum {
            // The incremental update of RFC 1624.
            let checksum = !sum(&[&[!tcp[16], !tcp[17]], &(!old_sum).to_be_bytes(), &tcp[8..16]]);
            tcp[16..18].copy_from_slice(&checksum.to_be_bytes());
        }
    }
}

impl Header {
    /// Whether one of these [`flags`] is set.
    pub fn has(&self, flags: u8) -> bool {
        self.flags & flags != 0
    }

    fn parse_options(&mut self, mut options: &[u8]) -> Option<()> {
        loop {
            let size = match *options {
                [] | [0, ..] => return Some(()),
                [1, ..] => 1,
                [2, 4, high, low, ..] => {
                    self.mss = Some(u16::from_be_bytes([high, low]));
                    4
                }
                [3, 3, scale, ..] => {
                    self.scale = Some(scale.min(14));
                    3
                }
                [_, size @ 2..=255, ..] => size.into(),
                _ => return None,
            };
            options = options.get(size..)?;
        }
    }

    /// Builds a frame with these headers and with `data`, which must fit in one packet.
    pub fn encode(&self, data: &[u8]) -> Vec<u8> {
        let option_words = usize::from(self.mss.is_some()) + usize::from(self.scale.is_some());
        let tcp_header_bytes = HEADER_BYTES + 4 * option_words;
        let packet_bytes = HEADER_BYTES + tcp_header_bytes + data.len();
        let mut frame = ethernet(self.to.mac, self.from.mac, IPV4, packet_bytes);
        let [high, low] = (packet_bytes as u16).to_be_bytes();
        // Version 4, "don't fragment", and a time to live of 64.
        frame.extend_from_slice(&[0x45, 0, high, low, 0, 0, 0x40, 0, 64, TCP, 0, 0]);
        for part in [
            &self.from.ip[..],
            &self.to.ip,
            &self.from.port.to_be_bytes(),
            &self.to.port.to_be_bytes(),
            &self.seq.to_be_bytes(),
            &self.ack.to_be_bytes(),
            &[(tcp_header_bytes as u8 / 4) << 4, self.flags],
            &self.window.to_be_bytes(),
            &[0; 4],
        ] {
            frame.extend_from_slice(part);
        }
        if let Some([high, low]) = self.mss.map(u16::to_be_bytes) {
            frame.extend_from_slice(&[2, 4, high, low]);
        }
        if let Some(scale) = self.scale {
            frame.extend_from_slice(&[1, 3, 3, scale]);
        }
        frame.extend_from_slice(data);
        let (ip, tcp) = frame[PAYLOAD..].split_at_mut(HEADER_BYTES);
        let (ip_checksum, tcp_checksum) = (!sum(&[ip]), !tcp_sum(ip, tcp));
        ip[10..12].copy_from_slice(&ip_checksum.to_be_bytes());
        tcp[16..18].copy_from_slice(&tcp_checksum.to_be_bytes());
        frame
    }
}

fn ethernet(to: [u8; 6], from: [u8; 6], protocol: [u8; 2], payload_bytes: usize) -> Vec<u8> {
    let mut frame = Vec::with_capacity(PAYLOAD + payload_bytes);
    for part in [&[0; VIRTIO_BYTES][..], &to, &from, &protocol] {
        frame.extend_from_slice(part);
    }
    frame
}

/// An ARP announcement (RFC 5227). Switches learn from it which port has the MAC address.
pub(super) fn announcement(mac: [u8; 6], ip: [u8; 4]) -> Vec<u8> {
    let mut frame = ethernet([0xff; 6], mac, ARP, 28);
    // A request for IPv4 over Ethernet.
    for part in [&[0, 1, 8, 0, 6, 4, 0, 1][..], &mac, &ip, &[0; 6], &ip] {
        frame.extend_from_slice(part);
    }
    frame
}
