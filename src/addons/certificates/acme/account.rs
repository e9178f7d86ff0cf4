//! The cluster's account at an authority (RFC 8555, section 7.3).

use super::{Session, Transport};
use crate::job::Context;
use crate::record::Record;
use crate::settings::Acme;
use crate::{Error, store};
use data_encoding::BASE64;
use instant_acme::{Account, ExternalAccountKey, NewAccount};
use serde_json::json;

const CREDENTIALS_KEY: &str = "credentials";
const CONTACT_KEY: &str = "contact";

fn secret_name(acme: &Acme) -> String {
    let external_id = acme
        .external_account
        .as_ref()
        .map_or("", |external| &external.id);
    format!(
        "coracle-tls-account-{}",
        store::digest(&[&acme.directory, external_id])
    )
}

/// The next attempt registers a new account.
pub async fn forget_account(context: &Context, acme: &Acme) -> Result<(), Error> {
    Ok(store::delete(&context.deps.client, store::OWN_SECRETS, &secret_name(acme)).await?)
}

impl<'a> Session<'a> {
    /// Registers the account if there is none.
    pub async fn open(
        context: &'a Context,
        acme: &'a Acme,
        transport: &'a Transport,
        record: &mut Record,
    ) -> Result<Session<'a>, Error> {
        let client = &context.deps.client;
        let name = secret_name(acme);
        let contact = acme.email.as_ref().map(|email| format!("mailto:{email}"));
        let contacts = Vec::from_iter(contact.as_deref());
        let encoded_contact = BASE64.encode(contacts.concat().as_bytes());
        let builder = Account::builder_with_http(Box::new(transport.clone()));

        let lock = context.account_lock.lock().await;
        let secret = store::get(client, store::OWN_SECRETS, &name).await?;
        if let Some(credentials) = store::decode(&secret, CREDENTIALS_KEY)? {
            drop(lock);
            let account = builder.from_credentials(credentials).await?;
            if store::data(&secret, CONTACT_KEY).unwrap_or_default() != contacts.concat() {
                account.update_contacts(&contacts).await?;
                store::set_keys(
                    client,
                    store::OWN_SECRETS,
                    &name,
                    json!({CONTACT_KEY: encoded_contact}),
                )
                .await?;
            }
            return Ok(Session {
                context,
                acme,
                transport,
                account,
            });
        }

        // Registrations are limited too, and an account that cannot be stored is lost. So this counts as an order.
        record.order = None;
        record.orders.add(context.clock.now());
        record.save(client).await?;

        let new = NewAccount {
            contact: &contacts,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external = acme
            .external_account
            .as_ref()
            .map(|external| ExternalAccountKey::new(external.id.clone(), &external.key));
        let (account, credentials) = builder
            .create(&new, acme.directory.clone(), external.as_ref())
            .await?;

        let data =
            json!({CREDENTIALS_KEY: store::encode(&credentials)?, CONTACT_KEY: encoded_contact});
        store::set_keys(client, store::OWN_SECRETS, &name, data).await?;
        Ok(Session {
            context,
            acme,
            transport,
            account,
        })
    }
}
