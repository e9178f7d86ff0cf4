//! Keeps credentials out of messages. A Job's log may quote the URL of a repository or a proxy, or a server's answer.

use coracle_orders::volume::Place;
use coracle_restores::place::is_secret;
use coracle_restores::repository::{Repository, without_credentials};

const HIDDEN: &str = "***";
/// A shorter one occurs in other words, where the gaps would reveal it.
const SECRET_BYTES_MIN: usize = 4;

#[derive(Clone, Default)]
pub struct Redaction {
    secrets: Vec<String>,
}

impl Redaction {
    pub fn add_place(&mut self, place: &Place) {
        self.secrets.extend(place.password.clone());
        self.add_variables(place.credentials.clone());
    }

    pub fn add_repository(&mut self, repository: &Repository) {
        self.add_variables(repository.variables());
    }

    fn add_variables(&mut self, variables: impl IntoIterator<Item = (String, String)>) {
        let secret = variables.into_iter().filter(|(name, _)| is_secret(name));
        self.secrets.extend(secret.map(|(_, value)| value));
    }

    pub fn apply(&self, text: &str) -> String {
        let mut redacted = String::new();
        for word in text.split_inclusive(char::is_whitespace) {
            if word.contains("://") {
                redacted.push_str(&without_credentials(word));
            } else {
                redacted.push_str(word);
            }
        }

        for secret in &self.secrets {
            if secret.len() >= SECRET_BYTES_MIN {
                redacted = redacted.replace(secret, HIDDEN);
            }
        }
        redacted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_hidden() {
        let credentials = [
            ("AWS_SECRET_ACCESS_KEY", "k3y/k3y"),
            ("AWS_DEFAULT_REGION", "north"),
        ];
        let mut redaction = Redaction::default();
        redaction.add_place(&Place {
            password: Some("open sesame".to_owned()),
            credentials: (credentials.map(|(name, value)| (name.into(), value.into()))).into(),
            ..Place::default()
        });

        let said =
            "rest:https://me:p@ss@nas/a refuses open sesame\nk3y/k3y in north, image@sha256:1";
        assert_eq!(
            redaction.apply(said),
            "rest:https://nas/a refuses ***\n*** in north, image@sha256:1"
        );
    }
}
