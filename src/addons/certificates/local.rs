//! The local authority, for names that no public authority knows. It has nothing in common with the cluster's own.

use crate::certificate::Certificate;
use crate::constraints::Constraints;
use crate::record::Record;
use crate::settings::{self, Issuer, Local, Settings};
use crate::{DAY, Error, store};
use coracle_client::Client;
use coracle_object::json_fields::text;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SerialNumber, date_time_ymd,
};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

/// In `kube-system`. It outlives the settings, because users' devices trust it.
const SECRET: &str = "coracle-tls-authority";
const CERTIFICATE_KEY: &str = "ca.crt";
const PRIVATE_KEY: &str = "ca.key";
/// A long life tolerates a cluster whose clock is behind.
const LIFETIME: i64 = 365 * DAY;
const LIFETIME_MIN: i64 = 90 * DAY;
/// Apple's systems refuse more than 825 days.
const VALIDITY_MAX: i64 = 824 * DAY;
/// For clients whose clocks are behind the cluster's.
const BACKDATING: i64 = DAY;
/// 2025-01-01. A clock that shows less was never set.
const EARLIEST_TIME: i64 = 1_735_689_600;

/// Both are PEM.
pub struct Authority {
    pub certificate: String,
    key: String,
}

fn damaged(key: &'static str) -> Error {
    Error::Damaged {
        secret: SECRET.to_owned(),
        key,
    }
}

fn subject(common_name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, common_name);
    subject
}

/// The clock may have jumped, and nothing tells which time is right. So a certificate is also valid when its predecessor was.
fn validity(previous: Option<&Certificate>, now: i64) -> Range<i64> {
    let start = previous.map_or(now, |previous| previous.obtained.min(now)) - BACKDATING;
    let end = previous
        .map_or(now, |previous| previous.not_after)
        .max(now + LIFETIME);
    start..end.min(start + VALIDITY_MAX).max(now + LIFETIME_MIN)
}

impl Authority {
    pub(crate) fn generate(constraints: Option<&Constraints>) -> Result<Authority, Error> {
        Authority::certify(&KeyPair::generate()?, constraints)
    }

    /// The subject depends only on the key, so devices with an earlier certificate keep accepting the names that it permits.
    /// The validity does not depend on any clock.
    fn certify(key: &KeyPair, constraints: Option<&Constraints>) -> Result<Authority, Error> {
        let id = store::digest(&[&key.public_key_pem()]);
        let mut params = CertificateParams::default();
        params.distinguished_name = subject(&format!("Coracle local authority {id:.8}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.name_constraints = constraints.map(Constraints::extension);
        params.not_before = date_time_ymd(2024, 1, 1);
        params.not_after = date_time_ymd(2099, 12, 31);

        // Firefox refuses two certificates with the same issuer and serial number.
        let mut serial = [0; 16];
        SystemRandom::new()
            .fill(&mut serial)
            .map_err(|_| rcgen::Error::RingUnspecified)?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));

        Ok(Authority {
            certificate: params.self_signed(key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// `None` for an authority of version 0.4.0 or earlier, which may sign for any name.
    pub fn constraints(&self) -> Result<Option<Constraints>, Error> {
        Constraints::of_certificate(&self.certificate).map_err(|_| damaged(CERTIFICATE_KEY))
    }

    /// The same authority for `domains`, and for `hosts` beside its own. One without constraints stays as it is.
    pub(crate) fn adapted(
        self,
        domains: &[String],
        hosts: Vec<String>,
    ) -> Result<Authority, Error> {
        let Some(old) = self.constraints()? else {
            return Ok(self);
        };
        let new = Constraints::new(domains, old.hosts.iter().cloned().chain(hosts));
        if new == old {
            return Ok(self);
        }
        Authority::certify(&self.key_pair()?, Some(&new))
    }

    pub async fn load(client: &Client) -> Result<Option<Authority>, Error> {
        Authority::read(&store::get(client, store::OWN_SECRETS, SECRET).await?)
    }

    fn read(secret: &Value) -> Result<Option<Authority>, Error> {
        if secret.is_null() {
            return Ok(None);
        }
        let read = |key| store::data(secret, key).ok_or_else(|| damaged(key));
        let authority = Authority {
            certificate: read(CERTIFICATE_KEY)?,
            key: read(PRIVATE_KEY)?,
        };
        authority.signer()?;
        Ok(Some(authority))
    }

    fn key_pair(&self) -> Result<KeyPair, Error> {
        KeyPair::from_pem(&self.key).map_err(|_| damaged(PRIVATE_KEY))
    }

    fn signer(&self) -> Result<rcgen::Issuer<'static, KeyPair>, Error> {
        rcgen::Issuer::from_ca_cert_pem(&self.certificate, self.key_pair()?)
            .map_err(|_| damaged(CERTIFICATE_KEY))
    }

    pub(crate) fn sign(
        &self,
        names: &[String],
        previous: Option<&Certificate>,
        now: i64,
    ) -> Result<Certificate, Error> {
        if now < EARLIEST_TIME {
            return Err(Error::ClockBehind);
        }
        if let Some(constraints) = self.constraints()? {
            let mut refused = names.to_vec();
            refused.retain(|name| !constraints.permits(name));
            if !refused.is_empty() {
                return Err(Error::NotPermitted(refused));
            }
        }

        let time =
            |seconds: i64| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.unsigned_abs());

        let mut params = CertificateParams::new(names)?;
        // RFC 5280 limits a common name to 64 characters.
        let short_name = names.iter().find(|name| name.len() <= 64);
        params.distinguished_name = subject(short_name.map_or("Coracle ingress", String::as_str));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;

        let validity = validity(previous, now);
        params.not_before = time(validity.start);
        params.not_after = time(validity.end);

        let key = KeyPair::generate()?;
        let signed = params.signed_by(&key, &self.signer()?)?;
        Certificate::new(signed.pem(), key.serialize_pem(), names, now)
    }
}

/// Turns the local authority on, and creates it the first time. It is constrained to `domains` and the wanted names without a dot.
pub async fn enable(client: &Client, domains: Vec<String>) -> Result<Authority, Error> {
    // The settings decide only about wildcards, and all names below those have a dot.
    let wanted = store::wanted_secrets(client, &Settings::default())
        .await?
        .into_values();
    let hosts: Vec<String> = wanted.flat_map(|wanted| wanted.hosts).collect();

    let secret = store::get(client, store::OWN_SECRETS, SECRET).await?;
    let authority = match Authority::read(&secret)? {
        Some(existing) => existing.adapted(&domains, hosts)?,
        None => Authority::generate(Some(&Constraints::new(&domains, hosts)))?,
    };
    let object = json!({
        "metadata": {"name": SECRET, "resourceVersion": text(&secret, "/metadata/resourceVersion")},
        "stringData": {CERTIFICATE_KEY: authority.certificate, PRIVATE_KEY: authority.key},
    });
    store::write_if_unchanged(client, store::OWN_SECRETS, &object).await?;

    let local = Local {
        domains,
        authority: store::digest(&[&authority.certificate]),
    };
    settings::save(client, Issuer::Local, &local).await?;
    Ok(authority)
}

pub(crate) async fn issue(
    client: &Client,
    record: &Record,
    now: i64,
) -> Result<Certificate, Error> {
    let authority = Authority::load(client).await?;
    authority.ok_or_else(|| damaged(PRIVATE_KEY))?.sign(
        &record.names,
        record.certificate.as_ref(),
        now,
    )
}
