//! The repository of a whole cluster, from the same options as that of a claim.

use super::repository::{self, Place, read_password};
use crate::setting_changes::SettingChanges;
use anyhow::Context;
use coracle_records::cluster_backup::{Access, Key};
use coracle_restores::place::shared_variables;
use coracle_restores::repository::{LOCATION, Repository};

#[derive(Clone)]
pub struct ClusterPlace {
    pub access: Access,
    /// restic's image.
    pub image: String,
}

impl ClusterPlace {
    /// Changes what the options name, and keeps the rest.
    pub fn new(options: &Place, old: Option<&ClusterPlace>) -> Result<ClusterPlace, anyhow::Error> {
        let missing = "the cluster has no repository; give --repository and --password-file";
        let given = options.repository.as_deref();
        let repository = given.or(old.map(|old| old.access.repository.as_str()));
        let repository = repository.context(missing)?;
        let key = match &options.password_file {
            Some(path) => Key::of_password(&read_password(path)?),
            None => old.context(missing)?.access.key.clone(),
        };

        let before = old.map_or_else(Repository::default, ClusterPlace::as_repository);
        let after = options.apply(before, "", "")?;
        Ok(ClusterPlace {
            access: Access {
                repository: repository.trim_end_matches('/').to_owned(),
                key,
                variables: shared_variables(&after),
            },
            image: after.location.image,
        })
    }

    /// The directory, or the URL without its credentials.
    pub fn name(&self) -> String {
        self.as_repository().place().unwrap_or_default()
    }

    pub fn compare(&self, old: Option<&ClusterPlace>, changes: &mut SettingChanges) {
        let old = old.map(ClusterPlace::as_repository);
        repository::compare(&self.as_repository(), old.as_ref(), changes);
    }

    /// It serves the rules for a claim's options, and opens nothing.
    fn as_repository(&self) -> Repository {
        let mut repository = Repository::of_access(&self.access, &self.image, "", "");
        repository.set(LOCATION, &self.access.repository);
        repository
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_options_stay_and_credentials_stay_with_their_server() {
        let password = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&password, "\u{feff}sesame\r\n").unwrap();
        let at = |repository: &str| Place {
            repository: Some(repository.to_owned()),
            ..Place::default()
        };
        assert!(ClusterPlace::new(&at("/stick"), None).is_err());

        let first = Place {
            password_file: Some(password.path().to_owned()),
            proxy: Some("http://proxy".to_owned()),
            ..at("rest:https://me:secret@nas/site/")
        };
        let mut stored = ClusterPlace::new(&first, None).unwrap();
        let variables = &mut stored.access.variables;
        assert_eq!(
            variables.keys().collect::<Vec<_>>(),
            ["HTTPS_PROXY", "HTTP_PROXY"]
        );
        variables.insert("RESTIC_REST_PASSWORD".to_owned(), "secret".to_owned());
        assert_eq!(stored.name(), "rest:https://nas/site");
        assert!(stored.access.key == Key::of_password("sesame"));

        let changed = |options: &Place| ClusterPlace::new(options, Some(&stored)).unwrap().access;
        assert!(changed(&Place::default()) == stored.access);
        assert_eq!(changed(&at("rest:https://nas/other")).variables.len(), 3);
        assert_eq!(changed(&at("rest:https://other/site")).variables.len(), 2);
        assert!(changed(&at("/stick")).variables.is_empty());
    }
}
