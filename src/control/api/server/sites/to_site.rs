//! On a hub: authorizes requests below `sites/NAME/proxy`.

use super::Access;
use crate::server::authz::rbac::rules::{Attributes, Resource};
use crate::server::request::Target;
use crate::status::{ApiError, ApiResult};
use crate::{Api, User};
use axum::body::Body;
use coracle_records::site::{GROUP, PLURAL};
use futures::future::BoxFuture;
use http::{Request, Response};
use std::sync::{Arc, Weak};

/// Carries authorized requests to sites.
pub trait SiteProxy: Send + Sync + 'static {
    fn forward(
        &self,
        permission: Permission,
        request: Request<Body>,
    ) -> BoxFuture<'_, ApiResult<Response<Body>>>;
}

/// RBAC's decision that a user may reach a site.
pub struct Permission {
    pub site: String,
    pub access: Access,
    /// For the site's audit log: `jo`, or `admin as jo` after impersonation.
    pub person: String,
    api: Api,
    user: User,
}

impl Permission {
    /// Whether the current roles still grant it.
    pub fn is_valid(&self) -> bool {
        let decision = self
            .api
            .decide(&self.user, &attributes(&self.site, self.access));
        decision.is_ok_and(|decision| decision.allowed)
    }
}

/// The site that has to answer a request.
pub(crate) fn site_of(target: &Target) -> Option<&str> {
    let Target::Resource(path) = target else {
        return None;
    };

    let is_proxy = path.group == GROUP
        && path.version == "v1"
        && path.namespace.is_none()
        && path.resource == PLURAL
        && path.subresource.as_deref() == Some("proxy");
    path.name.as_deref().filter(|_| is_proxy)
}

fn attributes(site: &str, access: Access) -> Attributes {
    Attributes {
        verb: access.verb().to_owned(),
        resource: Some(Resource {
            group: GROUP.to_owned(),
            namespace: String::new(),
            resource: PLURAL.to_owned(),
            subresource: "proxy".to_owned(),
            name: site.to_owned(),
        }),
        path: String::new(),
    }
}

impl Api {
    /// Forwards requests to sites until `proxy` is dropped.
    pub fn set_site_proxy(&self, proxy: &Arc<dyn SiteProxy>) {
        *self.inner.site_proxy.lock() = Some(Arc::downgrade(proxy));
    }

    pub(crate) async fn forward_to_site(
        &self,
        site: &str,
        sender: Option<&User>,
        impersonated: Option<&User>,
        request: Request<Body>,
    ) -> ApiResult<Response<Body>> {
        let sender = sender.ok_or_else(ApiError::unauthorized)?;
        if super::is_from_hub(sender) {
            return Err(ApiError::forbidden(
                "a request that has come through a hub cannot go on to another site",
            ));
        }

        let user = impersonated.unwrap_or(sender);
        let access = if self
            .decide(user, &attributes(site, Access::Administer))?
            .allowed
        {
            Access::Administer
        } else {
            self.authorize(Some(user), &attributes(site, Access::View))?;
            Access::View
        };

        let proxy = self
            .inner
            .site_proxy
            .lock()
            .as_ref()
            .and_then(Weak::upgrade);
        let proxy = proxy.ok_or_else(|| {
            ApiError::unavailable(
                "this server runs no hub: see `coracle status`, or start it with --hub",
            )
        })?;

        let permission = Permission {
            site: site.to_owned(),
            access,
            person: match impersonated {
                Some(user) => format!("{} as {}", sender.name, user.name),
                None => sender.name.clone(),
            },
            api: self.clone(),
            user: user.clone(),
        };
        proxy.forward(permission, request).await
    }
}
