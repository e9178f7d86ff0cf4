//! Replies made by this server, and their encoding within a size limit.

use super::request::Request;
use super::wire;
use hickory_proto::op::{
    Edns, Header, MessageType, Metadata, OpCode, ResponseCode, emit_message_parts,
};
use hickory_proto::rr::{Name, Record};
use hickory_proto::serialize::binary::BinEncoder;

/// A reply from this server, not from a resolver.
#[derive(Debug, Clone, PartialEq)]
pub struct Reply {
    pub code: ResponseCode,
    pub answers: Vec<Record>,
    /// The zone's SOA record in negative answers: it has their time to live (RFC 2308).
    pub authorities: Vec<Record>,
    /// Records that the client would ask for next; left out if they do not fit.
    pub additionals: Vec<Record>,
}

impl Reply {
    pub fn code(code: ResponseCode) -> Reply {
        Reply {
            code,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
        }
    }

    /// Turns the answer to a rewritten question into one to the client's question.
    pub fn rename(&mut self, from: &Name, to: &Name) {
        for record in self
            .answers
            .iter_mut()
            .filter(|record| record.name == *from)
        {
            record.name.clone_from(to);
        }
    }

    /// Encodes at most `bytes_max` bytes: as many whole records as fit, and the truncation flag if some are missing.
    pub fn write(&self, request: &Request, bytes_max: u16) -> Vec<u8> {
        match self.emit(request, bytes_max, true) {
            Some((bytes, header)) if !header.metadata.truncation => bytes,
            // Only missing answer records justify another question over TCP (RFC 2181, section 9).
            _ => self
                .emit(request, bytes_max, false)
                .map_or_else(|| failure(request), |(bytes, _)| bytes),
        }
    }

    fn emit(&self, request: &Request, bytes_max: u16, all: bool) -> Option<(Vec<u8>, Header)> {
        let mut metadata = Metadata::new(request.id, MessageType::Response, OpCode::Query);
        metadata.recursion_desired = request.recursion_desired;
        metadata.recursion_available = true;
        metadata.authoritative =
            matches!(self.code, ResponseCode::NoError | ResponseCode::NXDomain);
        metadata.response_code = self.code;
        let additionals = if all { &self.additionals[..] } else { &[] };
        let edns = request.edns.map(|asker| {
            let mut edns = Edns::new();
            edns.set_max_payload(wire::UDP_BYTES_MAX)
                .set_dnssec_ok(asker.dnssec);
            edns
        });
        let mut bytes = Vec::with_capacity(usize::from(wire::UDP_BYTES_MAX));
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_max_size(bytes_max);
        let header = emit_message_parts(
            &metadata,
            &mut std::iter::once(&request.question),
            &mut self.answers.iter(),
            &mut self.authorities.iter(),
            &mut additionals.iter(),
            edns.as_ref(),
            None,
            &mut encoder,
        );
        Some((bytes, header.ok()?))
    }
}

/// A `SERVFAIL` reply: the client should ask another server, or again later.
pub fn failure(request: &Request) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(wire::HEADER_BYTES + request.question_bytes.len());
    let desired = if request.recursion_desired {
        wire::RECURSION_DESIRED
    } else {
        0
    };
    let code = u16::from(ResponseCode::ServFail.low());
    let flags = wire::RESPONSE | wire::RECURSION_AVAILABLE | desired | code;
    for word in [request.id, flags, 1, 0, 0, 0] {
        bytes.extend(word.to_be_bytes());
    }
    bytes.extend(&request.question_bytes);
    bytes
}
