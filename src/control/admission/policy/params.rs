//! The parameters of a policy: objects of its `paramKind` that a binding selects by `paramRef`.

use super::{Cluster, Request};
use coracle_object::json_fields::text;
use coracle_object::selector::LabelSelector;
use serde_json::Value;
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParamKind {
    pub api_version: String,
    pub kind: String,
}

impl ParamKind {
    /// Reads `spec.paramKind`; `None` if it is absent.
    pub fn from_json(kind: &Value) -> Option<ParamKind> {
        kind.is_object().then(|| ParamKind {
            api_version: text(kind, "/apiVersion").to_owned(),
            kind: text(kind, "/kind").to_owned(),
        })
    }
}

impl ParamKind {
    pub fn group_version(&self) -> (&str, &str) {
        let parts = self.api_version.split_once('/');
        parts.unwrap_or(("", &self.api_version))
    }
}

/// As Go prints a `GroupVersionKind`.
impl fmt::Display for ParamKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.api_version.contains('/') {
            ""
        } else {
            "/"
        };
        write!(f, "{slash}{}, Kind={}", self.api_version, self.kind)
    }
}

#[derive(Debug)]
pub struct ParamRef {
    namespace: String,
    name: String,
    selector: Result<LabelSelector, String>,
    /// Whether requests are refused if there is no such object.
    is_required: bool,
}

impl ParamRef {
    /// Reads `spec.paramRef`; `None` if it is absent.
    pub fn from_json(reference: &Value) -> Option<ParamRef> {
        reference.is_object().then(|| ParamRef {
            namespace: text(reference, "/namespace").to_owned(),
            name: text(reference, "/name").to_owned(),
            selector: LabelSelector::from_json(&reference["selector"]),
            is_required: text(reference, "/parameterNotFoundAction") == "Deny",
        })
    }

    /// Where the parameters are. `None`: they are cluster-wide.
    fn namespace<'a>(
        &'a self,
        kind: &ParamKind,
        request: &Request<'a>,
    ) -> Result<Option<&'a str>, String> {
        match request.cluster.is_namespaced(kind) {
            None => Err(unknown(kind)),
            Some(false) if self.namespace.is_empty() => Ok(None),
            Some(false) => Err(
                "paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into(),
            ),
            Some(true) if !self.namespace.is_empty() => Ok(Some(&self.namespace)),
            Some(true) if request.attributes.namespace.is_empty() => Err(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                    .into(),
            ),
            Some(true) => Ok(Some(request.attributes.namespace)),
        }
    }

    /// Calls a function for each parameter.
    pub fn visit(
        &self,
        kind: &ParamKind,
        request: &Request<'_>,
        visit: &mut dyn FnMut(Option<&Value>),
    ) -> Result<(), String> {
        let cluster: &dyn Cluster = request.cluster;
        let namespace = self.namespace(kind, request)?;
        let mut is_found = false;
        let mut found = |param: Value| {
            is_found = true;
            visit(Some(&param));
        };
        if self.name.is_empty() {
            let selector = self.selector.as_ref().map_err(Clone::clone)?;
            cluster.visit_params(kind, namespace, selector, &mut found)?;
        } else if let Some(param) = cluster.param(kind, namespace, &self.name)? {
            found(param);
        }
        if self.is_required && !is_found {
            return Err(
                "no params found for policy binding with `Deny` parameterNotFoundAction".into(),
            );
        }
        Ok(())
    }
}

pub fn unknown(kind: &ParamKind) -> String {
    format!("failed to find resource referenced by paramKind: '{kind}'")
}
