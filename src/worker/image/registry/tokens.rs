//! Caches bearer tokens and the registries' challenges in memory until they expire.

use super::challenge::Challenge;
use crate::sources::Credentials;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Maximum number of cached repositories; a node's pods use few.
const ENTRIES_MAX: usize = 64;

/// Lifetime of a token if the registry states none (distribution's token specification).
const LIFETIME_DEFAULT: Duration = Duration::from_mins(1);

/// A token is not used in the last seconds of its lifetime, because a request on a slow link takes time.
const MARGIN: Duration = Duration::from_secs(10);

/// Maximum lifetime that is accepted.
const LIFETIME_MAX: Duration = Duration::from_hours(24);

/// Identifies a token by endpoint, repository and credentials, hashed so that it holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Key([u8; 32]);

impl Key {
    pub fn new(base: &str, repository: &str, credentials: Option<&Credentials>) -> Key {
        let mut hasher = Sha256::new();
        let mut add = |part: &str| {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part.as_bytes());
        };
        add(base);
        add(repository);
        match credentials {
            None => add("none"),
            Some(Credentials::Login { username, password }) => {
                add("login");
                add(username);
                add(password);
            }
            Some(Credentials::Identity { token }) => {
                add("identity");
                add(token);
            }
            Some(Credentials::Bearer { token }) => {
                add("bearer");
                add(token);
            }
        }
        Key(hasher.finalize().into())
    }
}

#[derive(Clone)]
struct CachedToken {
    challenge: Challenge,
    /// Empty for basic authentication, which does not expire.
    token: String,
    expires: Option<Instant>,
}

/// The cache for all pulls of a node.
#[derive(Default)]
pub struct TokenCache {
    entries: Mutex<HashMap<Key, CachedToken>>,
}

impl std::fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tokens")
    }
}

impl TokenCache {
    /// The last accepted challenge with its token, which is empty for basic authentication.
    pub fn get(&self, key: &Key, now: Instant) -> Option<(Challenge, String)> {
        let cached = self.entries.lock();
        let found = cached.get(key)?;
        if found.expires.is_some_and(|end| end <= now + MARGIN) {
            return None;
        }
        Some((found.challenge.clone(), found.token.clone()))
    }

    pub fn put(
        &self,
        key: Key,
        challenge: Challenge,
        token: String,
        life: Option<Duration>,
        now: Instant,
    ) {
        let expires = match challenge {
            Challenge::Basic => None,
            Challenge::Bearer { .. } => {
                Some(now + life.unwrap_or(LIFETIME_DEFAULT).min(LIFETIME_MAX))
            }
        };
        let mut cached = self.entries.lock();
        cached.retain(|_, kept| kept.expires.is_none_or(|end| end > now));
        if cached.len() >= ENTRIES_MAX {
            // Remove the entry that expires first. Those that never expire can be requested again too.
            let oldest = cached
                .iter()
                .min_by_key(|(_, kept)| kept.expires)
                .map(|(key, _)| key.clone());
            if let Some(oldest) = oldest {
                cached.remove(&oldest);
            }
        }
        cached.insert(
            key,
            CachedToken {
                challenge,
                token,
                expires,
            },
        );
    }

    /// Removes a rejected token.
    pub fn remove(&self, key: &Key) {
        let mut cached = self.entries.lock();
        cached.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_cached_per_owner_until_shortly_before_expiry() {
        let tokens = TokenCache::default();
        let login = |password: &str| Credentials::Login {
            username: "u".into(),
            password: password.into(),
        };
        let key = Key::new("https://r/v2", "a", Some(&login("p")));
        assert_ne!(key, Key::new("https://r/v2", "a", Some(&login("q"))));
        assert_ne!(key, Key::new("https://r/v2", "a", None));
        assert_ne!(Key::new("ab", "c", None), Key::new("a", "bc", None));
        let bearer = Challenge::Bearer {
            realm: "https://t".into(),
            service: None,
            scope: None,
        };
        let now = Instant::now();
        let life = Some(Duration::from_secs(100));
        tokens.put(key.clone(), bearer.clone(), "t".into(), life, now);
        assert_eq!(tokens.get(&key, now).unwrap().1, "t");
        assert!(tokens.get(&key, now + Duration::from_secs(91)).is_none());
        for n in 0..2 * ENTRIES_MAX {
            let key = Key::new("b", &n.to_string(), None);
            tokens.put(key, bearer.clone(), String::new(), None, now);
        }
        assert!(tokens.entries.lock().len() <= ENTRIES_MAX);
    }
}
