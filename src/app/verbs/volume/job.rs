//! The objects of a session's namespace.

use coracle_kubectl::connect::Session;
pub use coracle_restores::objects::*;

pub fn objects(session: &Session) -> Objects<'_> {
    Objects {
        client: &session.client,
        namespace: &session.namespace,
        notify: &|sentence| eprintln!("{sentence}"),
    }
}
