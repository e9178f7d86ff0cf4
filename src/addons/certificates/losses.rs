//! Finds the certificates that a change of the settings would replace with ones that clients may not trust.

use crate::record::{self, Record};
use crate::settings::{LETS_ENCRYPT, LETS_ENCRYPT_STAGING, Settings};
use crate::target::{self, Owner, Target};
use crate::{Error, store};
use coracle_client::Client;

/// Returns their Secrets, as `NAMESPACE/NAME`. It needs no report, so it also works while issuing is off.
pub async fn find(client: &Client, old: &Settings, new: &Settings) -> Result<Vec<String>, Error> {
    let records = store::list(client, store::OWN_SECRETS, Some(record::LABEL)).await?;
    let records: Vec<Record> = records.iter().map(Record::read).collect();

    let mut lost = Vec::new();
    for (id, wanted) in store::wanted_secrets(client, new).await? {
        let secret = store::get(client, &target::collection(&id), target::name(&id)).await?;
        let target = Target::new(&id, &secret);
        if wanted.is_declined || target.owner != Owner::Coracle || target.leaf.is_none() {
            continue;
        }

        let source = records.iter().find(|record| {
            record
                .certificate
                .as_ref()
                .is_some_and(|certificate| target.has(certificate))
        });
        if wanted
            .hosts
            .iter()
            .any(|host| is_loss(host, source, old, new))
        {
            lost.push(id);
        }
    }
    Ok(lost)
}

/// Whether an adopted Secret's certificate would give way to one that browsers do not trust.
pub async fn by_adoption(client: &Client, settings: &Settings, id: &str) -> Result<bool, Error> {
    let wanted = store::wanted_secrets(client, settings)
        .await?
        .remove(id)
        .unwrap_or_default();
    Ok(wanted
        .hosts
        .iter()
        .any(|host| settings.distrust(host).is_some()))
}

/// `source` has issued the host's certificate. An adopted one has none.
pub(crate) fn is_loss(host: &str, source: Option<&Record>, old: &Settings, new: &Settings) -> bool {
    let authority =
        |settings: &Settings| Some(settings.authority(settings.issuer_for(host)?).to_owned());
    let Some(next) = authority(new).filter(|next| Some(next) != authority(old).as_ref()) else {
        return false;
    };

    match source {
        Some(source) if source.authority == next || source.authority == LETS_ENCRYPT_STAGING => {
            false
        }
        Some(source) if !source.is_acme() => next == LETS_ENCRYPT_STAGING,
        _ => next != LETS_ENCRYPT,
    }
}
