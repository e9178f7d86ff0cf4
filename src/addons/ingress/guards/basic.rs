//! HTTP basic authentication (RFC 7617).

use super::{Admission, Denial};
use crate::routes::Routes;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_ingress_rules::guards::BasicAuth;
use coracle_ingress_rules::passwords::{Hash, Passwords};
use http::{HeaderMap, header};
use ring::hmac;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Clients wait in queues by address, which take turns. So one that guesses passwords delays few others.
const QUEUES: usize = 32;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);

/// The users of one version of a Secret.
pub struct Users {
    hashes: BTreeMap<String, Hash>,
    /// A MAC of each user's last valid password, because browsers send it with every request.
    verified: parking_lot::RwLock<BTreeMap<String, hmac::Tag>>,
    key: hmac::Key,
}

impl Users {
    /// `None` if there is no valid entry.
    pub fn new(passwords: Passwords) -> Option<Arc<Users>> {
        (!passwords.users.is_empty()).then(|| {
            Arc::new(Users {
                hashes: passwords.users,
                verified: Default::default(),
                key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            })
        })
    }

    fn is_cached(&self, credentials: &Credentials) -> bool {
        let tag = self.verified.read().get(&credentials.user).copied();
        tag.is_some_and(|tag| hmac::verify(&self.key, &credentials.password, tag.as_ref()).is_ok())
    }

    fn verify(&self, Credentials { user, password }: Credentials) -> bool {
        // An unknown user costs a hash too, so that the time taken does not reveal who exists.
        let own = self.hashes.get(&user);
        let hash = own.or_else(|| self.hashes.values().next());
        let is_valid = hash.is_some_and(|hash| hash.verify(&password)) && own.is_some();

        if is_valid {
            self.verified
                .write()
                .insert(user, hmac::sign(&self.key, &password));
        }
        is_valid
    }
}

struct Credentials {
    user: String,
    password: Vec<u8>,
}

impl Credentials {
    fn of(headers: &HeaderMap) -> Option<Credentials> {
        let (scheme, encoded) = headers
            .get(header::AUTHORIZATION)?
            .to_str()
            .ok()?
            .split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }

        let decoded = STANDARD.decode(encoded.trim()).ok()?;
        let mut fields = decoded.splitn(2, |byte| *byte == b':');
        Some(Credentials {
            user: String::from_utf8_lossy(fields.next()?).into_owned(),
            password: fields.next()?.to_vec(),
        })
    }
}

/// Computes one hash at a time, on a blocking thread.
#[derive(Default)]
pub struct Verifier {
    queues: [Mutex<()>; QUEUES],
    queue_hasher: RandomState,
    worker: Arc<Mutex<()>>,
}

impl Verifier {
    pub async fn check(
        &self,
        auth: &BasicAuth,
        routes: &Routes,
        headers: &HeaderMap,
        address: IpAddr,
    ) -> Result<Admission, Denial> {
        let users = routes.users.get(&auth.secret).ok_or(Denial::NoPasswords)?;
        let prompt = || Denial::Credentials {
            challenge: Some(auth.challenge.clone()),
            cookies: Admission::default(),
        };
        let credentials = Credentials::of(headers).ok_or_else(prompt)?;
        if users.is_cached(&credentials) {
            return Ok(Admission::default());
        }

        let verified = tokio::time::timeout(
            QUEUE_TIMEOUT,
            self.verify(users.clone(), credentials, address),
        )
        .await;
        match verified {
            Ok(Some(true)) => Ok(Admission::default()),
            Ok(Some(false)) => Err(prompt()),
            Ok(None) | Err(_) => Err(Denial::Busy),
        }
    }

    async fn verify(
        &self,
        users: Arc<Users>,
        credentials: Credentials,
        address: IpAddr,
    ) -> Option<bool> {
        // One IPv6 client has a whole /64.
        let network = match address {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits() >> 64,
        };
        let queue = self
            .queues
            .get(self.queue_hasher.hash_one(network) as usize % QUEUES)?;
        let _turn = queue.lock().await;
        if users.is_cached(&credentials) {
            return Some(true);
        }

        // The thread holds the lock, because it goes on if the client hangs up.
        let worker = self.worker.clone().lock_owned().await;
        let hashing = tokio::task::spawn_blocking(move || {
            let _worker = worker;
            users.verify(credentials)
        });
        hashing.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_users_own_valid_password_is_cached() {
        let users = Users::new(Passwords::parse("me:{PLAIN}word\nyou:{PLAIN}other")).unwrap();
        for (user, password, is_valid) in [
            ("me", "word", true),
            ("me", "other", false),
            ("you", "word", false),
            ("nobody", "word", false),
        ] {
            let credentials = || Credentials {
                user: user.into(),
                password: password.into(),
            };
            assert!(!users.is_cached(&credentials()));
            assert_eq!(users.verify(credentials()), is_valid);
            assert_eq!(users.is_cached(&credentials()), is_valid);
        }
    }
}
