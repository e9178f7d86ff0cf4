//! The options that name the place of a claim's backups, and what opens it.

use crate::setting_changes::SettingChanges;
use anyhow::{Context, ensure};
use coracle_orders::volume;
use coracle_records::cluster_backup::CERTIFICATES;
use coracle_restores::place::{self, CREDENTIALS, PASSWORD, PROXIES};
use coracle_restores::repository::{LOCATION, Repository, without_credentials};
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct Place {
    /// Where the backups are: s3:https://HOST/BUCKET/FOLDER (with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the
    /// environment), rest:URL, or a directory of the node. Without it: where they are stored so far.
    #[arg(long)]
    pub repository: Option<String>,
    /// Its first line encrypts the backups. Keep it outside the cluster too.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Certificates to trust for the repository's server. An empty value removes them.
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<String>,
    /// The proxy through which the pod reaches the repository's server, such as http://proxy:3128. An empty value removes it.
    #[arg(long, value_name = "URL")]
    pub proxy: Option<String>,
    /// An image with sh, timeout, sync and restic 0.17 or later. By default, and with an empty value: restic/restic:0.18.1.
    #[arg(long)]
    pub image: Option<String>,
}

impl Place {
    pub fn is_given(&self) -> bool {
        *self != Place::default()
    }

    pub fn names_repository(&self) -> bool {
        self.repository.is_some()
    }

    /// Whether these options need no stored ones.
    pub fn is_complete(&self) -> bool {
        self.repository.is_some() && self.password_file.is_some()
    }

    /// Reads the options' files, and the credentials in the environment.
    pub fn read(&self) -> Result<volume::Place, anyhow::Error> {
        let certificates = match self.ca_file.as_deref() {
            Some("") | None => self.ca_file.clone(),
            Some(path) => {
                let certificates = read_text(Path::new(path))?;
                ensure!(!certificates.is_empty(), "{path} is empty");
                Some(certificates)
            }
        };

        let base = self.repository.as_deref().unwrap_or_default();
        let needed = CREDENTIALS
            .iter()
            .filter(|(_, kind)| base.starts_with(kind));
        let credentials =
            needed.filter_map(|(name, _)| Some(((*name).to_owned(), std::env::var(name).ok()?)));
        Ok(volume::Place {
            repository: self.repository.clone(),
            password: self
                .password_file
                .as_deref()
                .map(read_password)
                .transpose()?,
            certificates,
            proxy: self.proxy.clone(),
            image: self.image.clone(),
            credentials: credentials.collect(),
        })
    }

    /// Changes what the options name, and keeps the rest.
    pub fn apply(
        &self,
        repository: Repository,
        namespace: &str,
        claim: &str,
    ) -> Result<Repository, anyhow::Error> {
        place::apply(&self.read()?, repository, namespace, claim)
    }
}

pub fn compare(repository: &Repository, old: Option<&Repository>, changes: &mut SettingChanges) {
    let before = |name: &str| old.and_then(|old| old.get(name));
    let whole = |repository: &Repository| {
        let location = repository
            .location
            .directory
            .is_none()
            .then(|| repository.get(LOCATION));
        location.flatten().or_else(|| repository.place())
    };
    let [_, proxy] = PROXIES;

    changes.redacted(
        "repository",
        old.and_then(whole),
        whole(repository),
        |url| without_credentials(&url),
    );
    changes.secret("password", before(PASSWORD), repository.get(PASSWORD));
    for (name, _) in CREDENTIALS {
        changes.secret(name, before(name), repository.get(name));
    }
    changes.secret(
        "ca-file",
        before(CERTIFICATES),
        repository.get(CERTIFICATES),
    );
    changes.redacted("proxy", before(proxy), repository.get(proxy), |url| {
        without_credentials(&url)
    });
    changes.value(
        "image",
        old.map(|old| &old.location.image),
        Some(&repository.location.image),
    );
}

fn read_text(path: &Path) -> Result<String, anyhow::Error> {
    let text = std::fs::read(path)
        .map_err(anyhow::Error::from)
        .and_then(|bytes| Ok(coracle_object::text::decode(bytes)?));
    text.with_context(|| format!("cannot read {}", path.display()))
}

pub fn read_password(path: &Path) -> Result<String, anyhow::Error> {
    let text = read_text(path)?;
    let password = text.lines().next().unwrap_or_default().trim();
    ensure!(
        !password.is_empty(),
        "the first line of {} is empty",
        path.display()
    );
    Ok(password.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_options_change_and_credentials_stay_with_their_server() {
        let mut stored = Repository::default();
        stored.set(LOCATION, "rest:https://me:sesame@nas/n/c");
        stored.set(PASSWORD, "sesame");
        stored.set("RESTIC_REST_PASSWORD", "sesame");
        for name in PROXIES {
            stored.set(name, "http://me:sesame@proxy");
        }
        let changes = |option: &str, value: &str| {
            let given = |name: &str| (name == option).then(|| value.to_owned());
            let place = Place {
                repository: given("repository"),
                proxy: given("proxy"),
                ca_file: given("ca-file"),
                ..Place::default()
            };
            let mut changes = SettingChanges::default();
            let changed = place.apply(stored.clone(), "n", "c").unwrap();
            compare(&changed, Some(&stored), &mut changes);
            changes.to_string()
        };

        let from = "repository: rest:https://nas/n/c ->";
        let dropped = "RESTIC_REST_PASSWORD: (hidden) -> (none)";
        let no_proxy = "proxy: http://proxy -> (none)";
        for (option, value, expected) in [
            ("ca-file", "", "No setting has changed.".to_owned()),
            ("proxy", "", no_proxy.to_owned()),
            (
                "repository",
                "rest:https://nas/site",
                format!("{from} rest:https://nas/site/n_c"),
            ),
            (
                "repository",
                "rest:https://other",
                format!("{from} rest:https://other/n/c\n{dropped}"),
            ),
            (
                "repository",
                "/media/stick/",
                format!("{from} /media/stick\n{dropped}\n{no_proxy}"),
            ),
        ] {
            assert_eq!(changes(option, value), expected + "\n");
        }
    }
}
