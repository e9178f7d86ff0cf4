//! Which Ingresses the built-in ingress serves, and how. The proxy, the API's warnings and `coracle status` ask here.
//!
//! Pure functions of Ingresses, their classes and Secrets. Invariant: an annotation of another controller closes the
//! Ingress's routes, unless it is obeyed or known to protect nothing.

pub mod annotations;
pub mod certificate_index;
pub mod classes;
pub mod gateway;
pub mod guards;
pub mod issuance;
pub mod passwords;
pub mod path;
pub mod pattern;
pub mod route;
pub mod template;
pub mod tls_secret;
pub mod upstream;
