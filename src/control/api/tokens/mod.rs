//! Service-account tokens: JSON Web Tokens that are bound to an account and usually to a pod.
//! <https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/#bound-service-account-tokens>
//!
//! A token is valid only while its account and the object that it is bound to exist with the same uid. Verified
//! signatures are cached by the token's hash, in bounded memory; everything that can change is checked on each use.

pub mod claims;
pub mod clock;
pub mod jwt;
pub mod verify;

pub use claims::{Claims, ISSUER};
pub use clock::FLOOR_SECONDS;
pub(crate) use clock::sleep_until;
pub use verify::{TokenError, Verifier};
