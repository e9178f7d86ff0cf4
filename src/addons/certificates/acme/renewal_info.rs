//! Asks whether the authority wants a certificate renewed early, as before it revokes one (ARI, RFC 9773).

use super::{AuthorityClock, Transport};
use crate::Error;
use crate::record::Record;
use crate::settings::Acme;
use coracle_object::json_fields::Fields;
use coracle_object::time::unix_seconds;
use data_encoding::BASE64URL_NOPAD;
use x509_parser::extensions::ParsedExtension;

/// Returns whether the record has changed. It also sets `clock`, without which a cluster whose clock is behind would
/// never renew.
pub async fn review(
    acme: &Acme,
    clock: &AuthorityClock,
    record: &mut Record,
) -> Result<bool, Error> {
    let transport = Transport::new(acme, clock)?;
    let directory = transport.get(&acme.directory).await?;
    let (Some(url), Some(certificate)) = (
        directory.field("renewalInfo").as_str(),
        &mut record.certificate,
    ) else {
        return Ok(false);
    };
    let Some(id) = certificate_id(&certificate.chain) else {
        return Ok(false);
    };

    let info = transport
        .get(&format!("{}/{id}", url.trim_end_matches('/')))
        .await?;
    let time = |key: &str| unix_seconds(info.field(["suggestedWindow", key]).as_str()?);
    match (time("start"), time("end")) {
        (Some(start), Some(end)) if start <= end && end < certificate.renewal_time() => {
            certificate.suggested_renewal = Some(start.midpoint(end));
            Ok(true)
        }
        _ => Ok(false),
    }
}

/// RFC 9773, section 4.1.
fn certificate_id(chain: &str) -> Option<String> {
    let certificates = coracle_client::verified_tls::certificates(chain.as_bytes()).ok()?;
    let (_, leaf) = x509_parser::parse_x509_certificate(certificates.first()?).ok()?;
    let key_id =
        leaf.iter_extensions()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(authority) => {
                    authority.key_identifier.as_ref()
                }
                _ => None,
            })?;
    Some(
        [key_id.0, leaf.raw_serial()]
            .map(|part| BASE64URL_NOPAD.encode(part))
            .join("."),
    )
}
