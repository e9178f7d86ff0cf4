//! Checks a request against its route's address lists, password and sign-in service, in this order.
//!
//! Invariant: a check that cannot be made counts as failed.

mod basic;
mod sign_in;
mod sign_in_service;

pub use basic::Users;
pub use sign_in::remove_headers;

use crate::error_response::error_response;
use crate::forward::Forwarder;
use crate::redirect::redirect;
use crate::routes::{Match, Routes};
use crate::variables::Variables;
use axum::body::Body;
use coracle_ingress_rules::guards::Guards;
use coracle_ingress_rules::route::Route;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
pub use sign_in_service::SignInServices;
use std::sync::Arc;
use tokio::sync::watch;

/// The cookies that the sign-in service has set, as when it renews a session.
#[derive(Debug, Default)]
pub struct Admission {
    cookies: Vec<HeaderValue>,
    is_for_errors_too: bool,
}

impl Admission {
    pub fn add_cookies(self, response: &mut Response<Body>) {
        if self.is_for_errors_too || response.status() < StatusCode::BAD_REQUEST {
            for cookie in self.cookies {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
        }
    }
}

/// Clients see these messages.
#[derive(Debug, thiserror::Error)]
pub enum Denial {
    #[error("this site does not admit the address {0}")]
    Address(std::net::IpAddr),
    #[error("this site needs valid credentials")]
    Credentials {
        challenge: Option<HeaderValue>,
        cookies: Admission,
    },
    #[error("sign in first")]
    SignInPage {
        location: String,
        cookies: Admission,
    },
    #[error("the sign-in service refuses this request")]
    Forbidden { cookies: Admission },
    #[error("the passwords of this site are not available; `coracle status` says why")]
    NoPasswords,
    #[error("too many passwords are being checked; try again")]
    Busy,
    #[error("the sign-in service of this site has failed; `coracle status` says why")]
    SignInFailed,
}

impl Denial {
    pub fn response(self) -> Response<Body> {
        let why = self.to_string();
        let error = |status| error_response(status, &why);
        let (mut response, cookies) = match self {
            Denial::Address(_) => return error(StatusCode::FORBIDDEN),
            Denial::NoPasswords | Denial::Busy => return error(StatusCode::SERVICE_UNAVAILABLE),
            Denial::SignInFailed => return error(StatusCode::INTERNAL_SERVER_ERROR),
            Denial::Forbidden { cookies } => (error(StatusCode::FORBIDDEN), cookies),
            Denial::SignInPage { location, cookies } => {
                (redirect(StatusCode::FOUND, location), cookies)
            }
            Denial::Credentials { challenge, cookies } => {
                let mut response = error(StatusCode::UNAUTHORIZED);
                response
                    .headers_mut()
                    .extend(challenge.map(|value| (header::WWW_AUTHENTICATE, value)));
                (response, cookies)
            }
        };

        cookies.add_cookies(&mut response);
        response
    }
}

pub struct Guard {
    verifier: basic::Verifier,
    pub sign_in_services: Arc<SignInServices>,
}

impl Guard {
    pub fn new(routes: watch::Receiver<Arc<Routes>>, forwarder: Arc<Forwarder>) -> Guard {
        Guard {
            verifier: basic::Verifier::default(),
            sign_in_services: Arc::new(SignInServices::new(routes, forwarder)),
        }
    }

    /// Also replaces the credentials in `headers` with the identity that the sign-in service reports.
    pub async fn check_all(
        &self,
        routes: &Routes,
        found: &Match<'_>,
        variables: &Variables<'_>,
        headers: &mut HeaderMap,
    ) -> Result<Admission, Denial> {
        let credentials = headers.get(header::AUTHORIZATION).cloned();
        let mut admission = Admission::default();
        for guard in found.guards() {
            // The first check has removed the password, and the second may need it too.
            if let Some(credentials) = credentials
                .clone()
                .filter(|_| guard.route.policy.guards.password.is_some())
            {
                headers.entry(header::AUTHORIZATION).or_insert(credentials);
            }

            let own = self.check(routes, &guard.route, variables, headers).await?;
            admission.cookies.extend(own.cookies);
            admission.is_for_errors_too |= own.is_for_errors_too;
        }
        Ok(admission)
    }

    async fn check(
        &self,
        routes: &Routes,
        route: &Arc<Route>,
        variables: &Variables<'_>,
        headers: &mut HeaderMap,
    ) -> Result<Admission, Denial> {
        let guards = &route.policy.guards;
        let alternatives = guards.alternatives;
        if guards.refuses(variables.address) {
            return Err(Denial::Address(variables.address));
        }

        // The result of the alternatives so far. Any other check refuses at once.
        let mut verdict = (alternatives.allow_list && guards.allows(variables.address))
            .then(|| Ok(Admission::default()));
        if let Some(password) = &guards.password
            && !(alternatives.password && verdict.is_some())
        {
            let own = self
                .verifier
                .check(password, routes, headers, variables.address)
                .await;
            if alternatives.password {
                verdict = Some(own);
            } else {
                own?;
            }
        }
        if !alternatives.sign_in {
            verdict.take().transpose()?;
        }

        let mut identity = HeaderMap::new();
        if let Some(sign_in) = &guards.sign_in
            && !matches!(verdict, Some(Ok(_)))
        {
            let answer = self
                .sign_in_services
                .ask(route, sign_in, variables, headers)
                .await;
            let own = answer
                .and_then(|answer| sign_in::verdict(sign_in, &answer, variables, &mut identity));
            verdict = match (verdict, own) {
                (_, own @ (Ok(_) | Err(Denial::SignInPage { .. }))) => Some(own),
                // A browser can still ask for the password.
                (prompt @ Some(Err(Denial::Credentials { .. })), _) => prompt,
                (_, own) => Some(own),
            };
        }

        remove_credentials(guards, headers);
        headers.extend(identity);
        verdict.unwrap_or_else(|| Ok(Admission::default()))
    }
}

/// Checks an ACME challenge as if it had valid credentials. It gets no identity.
pub fn admit_challenge(variables: &Variables, headers: &mut HeaderMap) -> Result<(), Denial> {
    let guards = &variables.route.policy.guards;
    remove_credentials(guards, headers);

    if guards.refuses(variables.address) {
        return Err(Denial::Address(variables.address));
    }
    Ok(())
}

/// Removes the password, and any identity that the client has claimed itself.
fn remove_credentials(guards: &Guards, headers: &mut HeaderMap) {
    if guards.password.is_some() {
        headers.remove(header::AUTHORIZATION);
    }
    if let Some(sign_in) = &guards.sign_in {
        sign_in::remove_headers(headers, &sign_in.response_headers);
    }
}
