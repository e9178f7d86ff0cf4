//! A resolver's answer in wire format, and its adaptation to later questions.

use super::reply::failure;
use super::request::Request;
use super::wire::{self, Malformed, SOA, Section};
use crate::fields::overwrite;

/// Upper limit for the time to live of cached answers.
const TTL_MAX_S: u32 = 3600;
/// Time to live of negative answers that do not give one. RFC 2308, section 5, says not to cache them, but then each
/// search domain of every pod would cause a question each time.
const DENIAL_TTL_S: u32 = 5;
/// Time to live of expired answers that are used anyway (RFC 8767, section 4).
const STALE_TTL_S: u32 = 30;
/// Response codes of answers that may be cached.
const NO_ERROR: u16 = 0;
const NO_SUCH_NAME: u16 = 3;
const REFUSED: u16 = 5;

/// An answer without its EDNS record, which is only valid between two hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredAnswer {
    bytes: Box<[u8]>,
    /// How long it may be cached.
    pub ttl_s: u32,
}

impl StoredAnswer {
    /// `sent`: the question that it must answer.
    pub fn read(response: &[u8], sent: &[u8]) -> Result<StoredAnswer, Malformed> {
        let end = wire::question_end(response).ok_or(Malformed)?;
        let question = response.get(wire::HEADER_BYTES..end).ok_or(Malformed)?;
        if wire::u16_at(response, 4) != Some(1) || !question.eq_ignore_ascii_case(sent) {
            return Err(Malformed);
        }
        let mut counts = [0u16; 3];
        let (mut ttl_s, mut denial_s, mut cut) = (None, None, end);
        for record in wire::records(response)? {
            let place = record?;
            // Later records may contain pointers past it; they are optional, so they are dropped.
            if place.kind == wire::OPT {
                break;
            }
            *counts.get_mut(place.section as usize).ok_or(Malformed)? += 1;
            cut = place.end;
            let ttl = wire::u32_at(response, place.ttl_at).ok_or(Malformed)?;
            match place.section {
                Section::Answer => ttl_s = Some(ttl_s.map_or(ttl, |least: u32| least.min(ttl))),
                Section::Authority if place.kind == SOA => {
                    // The last field of the SOA record limits the time to live of negative answers (RFC 2308, section
                    // 4).
                    let least = wire::u32_at(response, place.end.saturating_sub(4));
                    denial_s = Some(ttl.min(least.ok_or(Malformed)?));
                }
                _ => {}
            }
        }
        let mut bytes = response.get(..cut).ok_or(Malformed)?.to_vec();
        for (at, count) in [6, 8, 10].into_iter().zip(counts) {
            overwrite(&mut bytes, at, count.to_be_bytes()).ok_or(Malformed)?;
        }
        let is_cut = wire::u16_at(&bytes, 2).unwrap_or_default() & wire::TRUNCATED != 0;
        let ttl_s = match (response_code(&bytes), ttl_s, denial_s) {
            // Truncated answers must not be cached (RFC 2181, section 9).
            _ if is_cut => 0,
            (NO_ERROR, Some(ttl), None) => ttl,
            // An alias whose target has no such record: use the shorter of both times.
            (NO_ERROR | NO_SUCH_NAME, ttl, denial) => {
                let denial = denial.unwrap_or(DENIAL_TTL_S);
                ttl.map_or(denial, |ttl| ttl.min(denial))
            }
            _ => 0,
        };
        Ok(StoredAnswer {
            bytes: bytes.into(),
            ttl_s: ttl_s.min(TTL_MAX_S),
        })
    }

    pub fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the answer did not fit into a datagram.
    pub fn is_truncated(&self) -> bool {
        self.flags() & wire::TRUNCATED != 0
    }

    /// Whether the answer is complete and conclusive. If not, another resolver may have a better one.
    pub fn is_conclusive(&self) -> bool {
        matches!(response_code(&self.bytes), NO_ERROR | NO_SUCH_NAME) && !self.is_truncated()
    }

    pub fn is_refused(&self) -> bool {
        response_code(&self.bytes) == REFUSED
    }

    /// The whole message as the resolver sent it.
    pub fn message(&self) -> &[u8] {
        &self.bytes
    }

    fn flags(&self) -> u16 {
        wire::u16_at(&self.bytes, 2).unwrap_or_default()
    }

    /// Encodes the answer for `request`, `age_s` seconds after it was received: at most `bytes_max` bytes, whole
    /// records only.
    pub fn write(&self, request: &Request, age_s: u32, bytes_max: u16) -> Vec<u8> {
        let answer = self.adapt(request, age_s, bytes_max);
        answer.unwrap_or_else(|| failure(request))
    }

    /// `None`: the stored message does not answer the question.
    fn adapt(&self, request: &Request, age_s: u32, bytes_max: u16) -> Option<Vec<u8>> {
        let question_end = wire::HEADER_BYTES + request.question_bytes.len();
        if wire::question_end(&self.bytes) != Some(question_end) {
            return None;
        }
        let opt_bytes = if request.edns.is_some() {
            wire::OPT_BYTES
        } else {
            0
        };
        let limit = usize::from(bytes_max).saturating_sub(opt_bytes);
        let mut bytes = Vec::with_capacity(self.bytes.len().min(limit) + opt_bytes);
        bytes.extend_from_slice(self.bytes.get(..wire::HEADER_BYTES)?);
        // Repeat the client's letter case, because some clients compare it.
        bytes.extend_from_slice(&request.question_bytes);
        let mut counts = [0u16; 3];
        let mut is_cut = false;
        for record in wire::records(&self.bytes).into_iter().flatten().flatten() {
            if record.end > limit {
                is_cut = record.section != Section::Additional;
                break;
            }
            bytes.extend_from_slice(self.bytes.get(record.start..record.end)?);
            *counts.get_mut(record.section as usize)? += 1;
            let ttl = wire::u32_at(&self.bytes, record.ttl_at).unwrap_or_default();
            let left = if age_s > self.ttl_s {
                STALE_TTL_S
            } else {
                ttl.saturating_sub(age_s)
            };
            overwrite(&mut bytes, record.ttl_at, left.to_be_bytes())?;
        }
        if let Some(edns) = request.edns {
            wire::push_opt(&mut bytes, 0, edns.dnssec);
            *counts.get_mut(Section::Additional as usize)? += 1;
        }
        let cleared = wire::AUTHORITATIVE
            | wire::TRUNCATED
            | wire::RECURSION_DESIRED
            | wire::CHECKING_DISABLED;
        let mut flags = self.flags() & !cleared | wire::RECURSION_AVAILABLE;
        for (is_set, flag) in [
            (is_cut || self.is_truncated(), wire::TRUNCATED),
            (request.recursion_desired, wire::RECURSION_DESIRED),
            (request.checking_disabled, wire::CHECKING_DISABLED),
        ] {
            flags |= if is_set { flag } else { 0 };
        }
        let header = [request.id, flags, 1, counts[0], counts[1], counts[2]];
        for (at, value) in (0..).step_by(2).zip(header) {
            overwrite(&mut bytes, at, value.to_be_bytes())?;
        }
        Some(bytes)
    }
}

fn response_code(message: &[u8]) -> u16 {
    wire::u16_at(message, 2).unwrap_or_default() & wire::RESPONSE_CODE
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{Edns, Message, Query, ResponseCode};
    use hickory_proto::rr::rdata::{A, SOA as Authority};
    use hickory_proto::rr::{Name, RData, Record, RecordType};

    fn name() -> Name {
        Name::from_ascii("www.Example.com.").unwrap()
    }

    fn question() -> Message {
        let mut message = Message::query();
        message.add_query(Query::query(name(), RecordType::A));
        message
    }

    fn request(message: &Message) -> Request {
        Request::read(&message.to_vec().unwrap()).unwrap()
    }

    /// A resolver's answer with `count` addresses, each with a TTL `ttl` seconds longer than the one before.
    fn response(count: u8, ttl: u32) -> Message {
        let mut message = Message::response(9, hickory_proto::op::OpCode::Query);
        message.add_query(Query::query(name(), RecordType::A));
        for number in 0..count {
            let data = RData::A(A::new(192, 0, 2, number));
            message.add_answer(Record::from_rdata(name(), ttl + u32::from(number), data));
        }
        message.set_edns(Edns::new());
        message
    }

    fn stored(message: &Message) -> StoredAnswer {
        let sent = request(&question()).question_bytes;
        StoredAnswer::read(&message.to_vec().unwrap(), &sent.to_ascii_lowercase()).unwrap()
    }

    #[test]
    fn reduces_the_ttl_with_age() {
        let stored = stored(&response(2, 60));
        assert_eq!(stored.ttl_s, 60);
        let request = request(&question());
        let answer = Message::from_vec(&stored.write(&request, 10, 512)).unwrap();
        assert_eq!(answer.id, request.id);
        assert!(answer.edns.is_none() && !answer.truncation);
        assert_eq!(answer.queries[0].name().to_string(), "www.Example.com.");
        let ttls: Vec<_> = answer.answers.iter().map(|answer| answer.ttl).collect();
        assert_eq!(ttls, [50, 51]);
        let late = Message::from_vec(&stored.write(&request, 61, 512)).unwrap();
        assert_eq!(late.answers[0].ttl, STALE_TTL_S);
    }

    #[test]
    fn truncates_between_records() {
        let stored = stored(&response(100, 60));
        let mut message = question();
        for (edns, max) in [(None, 512), (Some(Edns::new()), 1232)] {
            message.edns = edns;
            let bytes = stored.write(&request(&message), 0, max);
            let answer = Message::from_vec(&bytes).unwrap();
            assert!(bytes.len() <= usize::from(max) && bytes.len() + 16 > usize::from(max));
            assert!(answer.truncation && answer.answers.len() > 20);
            assert_eq!(answer.edns.is_some(), message.edns.is_some());
        }
        let complete = stored.write(&request(&message), 0, u16::MAX);
        assert_eq!(Message::from_vec(&complete).unwrap().answers.len(), 100);
    }

    #[test]
    fn negative_answers_use_the_zones_ttl() {
        let mut denial = response(0, 0);
        denial.metadata.response_code = ResponseCode::NXDomain;
        assert_eq!(stored(&denial).ttl_s, DENIAL_TTL_S);
        let soa = Authority::new(name(), name(), 1, 2, 3, 4, 30);
        denial.add_authority(Record::from_rdata(name(), 900, RData::SOA(soa)));
        assert_eq!(stored(&denial).ttl_s, 30);
        // The negative answer follows an alias with a shorter, then with a longer TTL.
        let mut aliased = response(1, 20);
        aliased.authorities.clone_from(&denial.authorities);
        assert_eq!(stored(&aliased).ttl_s, 20);
        let mut aliased = response(1, 900);
        aliased.authorities.clone_from(&denial.authorities);
        assert_eq!(stored(&aliased).ttl_s, 30);
        denial.metadata.response_code = ResponseCode::ServFail;
        assert_eq!(stored(&denial).ttl_s, 0);
        assert!(!stored(&denial).is_conclusive());
    }

    #[test]
    fn truncated_answers_are_not_cached() {
        let mut cut = response(3, 60);
        cut.metadata.truncation = true;
        assert_eq!(
            (stored(&cut).ttl_s, stored(&cut).is_conclusive()),
            (0, false)
        );
    }

    #[test]
    fn rejects_answers_to_other_questions() {
        let bytes = response(1, 60).to_vec().unwrap();
        assert!(StoredAnswer::read(&bytes, b"\x01a\x00\x00\x01\x00\x01").is_err());
    }
}
