//! Parses and validates questions, without I/O and before any costly work.

use super::wire::{self, UDP_BYTES_MAX};
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::DNSClass;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// Limit for UDP answers to clients without EDNS (RFC 1035, section 4.2.1).
const UDP_BYTES_PLAIN: u16 = 512;
/// Enough for a question, a name and some options. Longer requests are rejected.
pub const REQUEST_BYTES_MAX: usize = 2048;

/// A valid question.
#[derive(Debug, Clone)]
pub struct Request {
    pub id: u16,
    pub recursion_desired: bool,
    pub checking_disabled: bool,
    pub question: Query,
    /// The question's bytes in the client's letter case.
    pub question_bytes: Vec<u8>,
    pub edns: Option<Edns>,
}

/// The client's EDNS data (RFC 6891).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Edns {
    pub udp_bytes_max: u16,
    /// The client wants signatures (RFC 3225).
    pub dnssec: bool,
}

/// Why a packet is not a valid [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// Must not be answered, or two servers could answer each other forever.
    Ignore,
    /// Answer with these bytes.
    Reply(Vec<u8>),
}

impl Request {
    pub fn read(packet: &[u8]) -> Result<Request, Rejection> {
        let (Some(id), Some(flags)) = (wire::u16_at(packet, 0), wire::u16_at(packet, 2)) else {
            return Err(Rejection::Ignore);
        };
        if packet.len() < wire::HEADER_BYTES || flags & wire::RESPONSE != 0 {
            return Err(Rejection::Ignore);
        }
        let refuse = |code| Rejection::Reply(refusal(id, flags, code));
        if flags & wire::OPCODE != 0 {
            return Err(refuse(ResponseCode::NotImp));
        }
        let malformed = || refuse(ResponseCode::FormErr);
        let counts = [4, 6, 8].map(|at| wire::u16_at(packet, at));
        if packet.len() > REQUEST_BYTES_MAX || counts != [Some(1), Some(0), Some(0)] {
            return Err(malformed());
        }
        let end = wire::question_end(packet).ok_or_else(malformed)?;
        let question_bytes = packet
            .get(wire::HEADER_BYTES..end)
            .ok_or_else(malformed)?
            .to_vec();
        let question =
            Query::read(&mut BinDecoder::new(&question_bytes)).map_err(|_| malformed())?;
        let edns = match edns(packet) {
            Ok(Some((_, version))) if version > 0 => return Err(refuse(ResponseCode::BADVERS)),
            Ok(edns) => edns.map(|(edns, _)| edns),
            Err(wire::Malformed) => return Err(malformed()),
        };
        if question.query_class() != DNSClass::IN {
            return Err(refuse(ResponseCode::Refused));
        }
        Ok(Request {
            id,
            recursion_desired: flags & wire::RECURSION_DESIRED != 0,
            checking_disabled: flags & wire::CHECKING_DISABLED != 0,
            question,
            question_bytes,
            edns,
        })
    }

    /// Largest UDP answer that the client accepts.
    pub fn udp_bytes_max(&self) -> u16 {
        self.edns.map_or(UDP_BYTES_PLAIN, |edns| {
            edns.udp_bytes_max.clamp(UDP_BYTES_PLAIN, UDP_BYTES_MAX)
        })
    }
}

/// A reply with only a header (and an EDNS record, if `code` needs its upper bits).
fn refusal(id: u16, flags: u16, code: ResponseCode) -> Vec<u8> {
    let kept = flags & (wire::OPCODE | wire::RECURSION_DESIRED);
    let flags = wire::RESPONSE | kept | u16::from(code.low());
    let mut bytes = [id, flags, 0, 0, 0, u16::from(code.high() > 0)]
        .iter()
        .flat_map(|word| word.to_be_bytes())
        .collect::<Vec<u8>>();
    if code.high() > 0 {
        wire::push_opt(&mut bytes, code.high(), false);
    }
    bytes
}

/// Also returns the EDNS version; only 0 exists.
fn edns(packet: &[u8]) -> Result<Option<(Edns, u8)>, wire::Malformed> {
    let mut found = None;
    for record in wire::records(packet)? {
        let place = record?;
        if place.kind != wire::OPT {
            continue;
        }
        let size = wire::u16_at(packet, place.ttl_at - 2).ok_or(wire::Malformed)?;
        // EDNS uses the TTL field for the extended code, the version and flags.
        let flags = wire::u32_at(packet, place.ttl_at).ok_or(wire::Malformed)?;
        let edns = Edns {
            udp_bytes_max: size,
            dnssec: flags & 0x8000 != 0,
        };
        if found.replace((edns, (flags >> 16) as u8)).is_some() {
            return Err(wire::Malformed);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{Edns as Opt, Message};
    use hickory_proto::rr::{Name, RecordType};

    fn question() -> Message {
        let mut message = Message::query();
        message.metadata.id = 7;
        message.metadata.recursion_desired = true;
        let name = Name::from_ascii("Web.shop.").unwrap();
        message.add_query(Query::query(name, RecordType::A));
        message
    }

    /// Response code for a packet that is refused.
    fn said(packet: &[u8]) -> ResponseCode {
        let Err(Rejection::Reply(bytes)) = Request::read(packet) else {
            panic!("{packet:?} is not answered with a code");
        };
        let answer = Message::from_vec(&bytes).unwrap();
        assert_eq!(answer.id, 7);
        answer.response_code
    }

    #[test]
    fn parses_a_question() {
        let mut message = question();
        let plain = Request::read(&message.to_vec().unwrap()).unwrap();
        assert!(plain.recursion_desired && plain.edns.is_none());
        assert_eq!(plain.udp_bytes_max(), 512);
        assert_eq!(plain.question_bytes[..4], *b"\x03Web");
        let mut opt = Opt::new();
        opt.set_max_payload(4096).set_dnssec_ok(true);
        message.set_edns(opt);
        let rich = Request::read(&message.to_vec().unwrap()).unwrap();
        assert!(rich.edns.unwrap().dnssec);
        assert_eq!(rich.udp_bytes_max(), UDP_BYTES_MAX);
    }

    #[test]
    fn rejects_invalid_requests() {
        let good = question().to_vec().unwrap();
        let with = |at: usize, byte: u8| {
            let mut packet = good.clone();
            packet[at] = byte;
            packet
        };
        assert_eq!(Request::read(&good[..11]).unwrap_err(), Rejection::Ignore);
        assert_eq!(
            Request::read(&with(2, 0x81)).unwrap_err(),
            Rejection::Ignore
        );
        assert_eq!(said(&with(2, 0x29)), ResponseCode::NotImp);
        for bad in [
            with(5, 0),
            with(5, 2),
            with(7, 1),
            with(11, 1),
            with(12, 0xc0),
            with(12, 63),
            good[..good.len() - 1].to_vec(),
            [good.clone(), vec![0; REQUEST_BYTES_MAX]].concat(),
        ] {
            assert_eq!(said(&bad), ResponseCode::FormErr, "{bad:?}");
        }
        let chaos = with(good.len() - 1, 3);
        assert_eq!(said(&chaos), ResponseCode::Refused);
        let mut newer = question();
        newer.set_edns(Opt::new().set_version(1).clone());
        // Code 16 is either BADVERS or BADSIG.
        assert_eq!(said(&newer.to_vec().unwrap()).high(), 1);
    }
}
