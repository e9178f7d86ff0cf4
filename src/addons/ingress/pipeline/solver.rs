//! Recognizes an ACME authority's request to the solver of another program, such as cert-manager. Pure.

use crate::routes::Match;
use coracle_ingress_rules::tls_secret::CHALLENGE_PATH;
use http::{Method, Request, header};

/// Whether the matched route was declared for one token, and the request fetches exactly that path.
///
/// Such a request needs no credentials. Wider routes and other spellings may lead to the guarded application.
pub fn is_challenge<B>(request: &Request<B>, found: &Match) -> bool {
    let declared = &*found.entry.route.path;
    let Some(token) = declared.strip_prefix(CHALLENGE_PATH) else {
        return false;
    };

    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !token.is_empty()
        && token.bytes().all(is_base64url)
        && request.uri().path_and_query().is_some_and(|sent| sent == declared)
        && matches!(*request.method(), Method::GET | Method::HEAD)
        && !request.headers().contains_key(header::UPGRADE)
        // A route lifts only its own guards.
        && found.guards().all(|guard| std::ptr::eq(guard, found.entry))
}
