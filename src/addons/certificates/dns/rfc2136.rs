//! Dynamic updates (RFC 2136), signed with TSIG (RFC 8945).
//!
//! Responses come over TCP, and their signatures are not verified: a forged success only makes the validation fail.

use super::Zone;
use super::exchange::{absolute, answers, ask_by_tcp, plain, question};
use crate::credentials::{Algorithm, TsigKey};
use crate::error::DnsError;
use crate::record::TxtRecord;
use crate::settings::Rfc2136;
use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{
    TSIG, TsigAlgorithm, TsigError, make_tsig_record, message_tbs,
};
use hickory_proto::rr::{DNSClass, RData, Record, RecordType};
use ring::hmac;

/// The difference of clocks that RFC 8945 recommends to allow.
const FUDGE_SECONDS: u16 = 300;

fn sign(message: &mut Message, key: &TsigKey, now: i64) -> Result<(), DnsError> {
    let (algorithm, hash) = match key.algorithm {
        Algorithm::Sha256 => (TsigAlgorithm::HmacSha256, hmac::HMAC_SHA256),
        Algorithm::Sha384 => (TsigAlgorithm::HmacSha384, hmac::HMAC_SHA384),
        Algorithm::Sha512 => (TsigAlgorithm::HmacSha512, hmac::HMAC_SHA512),
    };
    let name = absolute(&key.name)?;
    let unsigned = TSIG::new(
        algorithm,
        now.unsigned_abs(),
        FUDGE_SECONDS,
        Vec::new(),
        message.metadata.id,
        None,
        Vec::new(),
    );

    let mac = hmac::sign(
        &hmac::Key::new(hash, &key.secret),
        &message_tbs(&*message, &unsigned, &name)?,
    );
    let signature = make_tsig_record(name, unsigned.set_mac(mac.as_ref().to_vec()));
    message.add_additional(signature.into_record_of_rdata());
    Ok(())
}

fn check_key_accepted(response: Message) -> Result<Message, DnsError> {
    let error = response
        .additionals
        .iter()
        .find_map(|record| match &record.data {
            RData::TSIG(signature) => signature.error,
            _ => None,
        });
    match error {
        None => Ok(response),
        Some(TsigError::BadKey) => Err(DnsError::Tsig(
            "its name or algorithm is unknown, or it lacks the right (BADKEY)",
        )),
        Some(TsigError::BadTime) => Err(DnsError::Tsig("the server's clock is wrong (BADTIME)")),
        Some(_) => Err(DnsError::Tsig("its secret is wrong (BADSIG)")),
    }
}

impl Rfc2136 {
    async fn send(&self, message: &Message) -> Result<Message, DnsError> {
        let unreachable = |error| DnsError::Unreachable(self.host.clone(), error);
        let mut result = Err(unreachable(std::io::ErrorKind::NotFound.into()));
        for address in coracle_client::resolve::lookup(&self.host, self.port)
            .await
            .map_err(unreachable)?
        {
            result = ask_by_tcp(address, message).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Questions are signed too, because BIND may choose its view by the key. Other servers allow the key only for
    /// updates.
    pub(super) async fn ask(
        &self,
        name: &str,
        kind: RecordType,
        now: i64,
    ) -> Result<Message, DnsError> {
        let unsigned = question(name, kind)?;
        let mut signed = unsigned.clone();
        sign(&mut signed, &self.key, now)?;

        let response = self.send(&signed).await?;
        if response.metadata.response_code == ResponseCode::NotAuth {
            return self.send(&unsigned).await;
        }
        Ok(response)
    }

    /// The server's zone with exactly this name.
    pub(super) async fn zone(&self, name: &str, now: i64) -> Result<Option<Zone>, DnsError> {
        let response = self.ask(name, RecordType::NS, now).await?;
        let servers = answers(&response, name).filter_map(|data| match data {
            RData::NS(server) => Some(plain(&server.0)),
            _ => None,
        });
        let zone = Zone {
            id: name.to_owned(),
            name_servers: servers.collect(),
        };
        Ok((response.metadata.authoritative && !zone.name_servers.is_empty()).then_some(zone))
    }

    /// The class `IN` adds the value, and `NONE` deletes it. Other values of the name stay.
    pub(super) async fn update(
        &self,
        txt: &TxtRecord,
        class: DNSClass,
        now: i64,
    ) -> Result<(), DnsError> {
        let ttl = if class == DNSClass::IN {
            super::TTL_SECONDS
        } else {
            0
        };
        let mut record = Record::from_rdata(
            absolute(&txt.name)?,
            ttl,
            RData::TXT(TXT::try_from(txt.value.clone())?),
        );
        record.dns_class = class;

        let mut message = question(&txt.zone, RecordType::SOA)?;
        message.metadata.op_code = OpCode::Update;
        message.add_authority(record);
        sign(&mut message, &self.key, now)?;

        match check_key_accepted(self.send(&message).await?)?
            .metadata
            .response_code
        {
            ResponseCode::NoError => Ok(()),
            code => Err(DnsError::Update(txt.name.clone(), code)),
        }
    }
}
