//! Asks before working certificates are replaced with ones that clients may not trust.

use crate::confirm;
use coracle_certificates::settings::{self, Settings};
use coracle_certificates::{losses, store, target};
use coracle_client::Client;

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Consent {
    /// Do not ask before certificates are replaced with ones that clients may not trust.
    #[arg(short, long)]
    yes: bool,
}

impl Consent {
    /// Stores nothing: `change` gets a copy of the settings.
    pub async fn ask_for_change(
        self,
        client: &Client,
        change: impl FnOnce(&mut Settings),
    ) -> Result<(), anyhow::Error> {
        let secret = store::get(client, store::OWN_SECRETS, settings::SECRET).await?;
        let old = Settings::read_undamaged(&secret);
        let mut new = Settings::read_undamaged(&secret);
        change(&mut new);

        let lost = losses::find(client, &old, &new).await?;
        self.ask(client, &lost).await
    }

    /// `secrets` are `NAMESPACE/NAME`.
    pub async fn ask(self, client: &Client, secrets: &[String]) -> Result<(), anyhow::Error> {
        if secrets.is_empty() {
            return Ok(());
        }
        let warning = format!(
            "This replaces the certificates in these Secrets with ones that clients may not trust: {}.",
            secrets.join(", ")
        );
        if self.yes {
            eprintln!("{warning}");
        } else {
            confirm::ask(&warning, "--yes")?;
        }

        for id in secrets {
            if let Some(copy) = target::save_copy(client, id).await? {
                eprintln!("The present certificate of {id} stays in the Secret {copy}.");
            }
        }
        Ok(())
    }
}
