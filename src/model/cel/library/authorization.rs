//! Asks the API server whether somebody may do something: `authorizer.group('apps').resource('deployments').check('get')`.

use super::strings::{new_text, string};
use super::{Function, argument};
use crate::evaluator::value::{Error, Result, Value};
use coracle_object::names;
use std::fmt;
use std::rc::Rc;

/// Decides whether a user may do something. Expressions ask it twice at most, because of the cost.
pub trait Authorizer {
    fn authorize(&self, request: &AccessRequest) -> Decision;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessRequest {
    /// `None`: the user whose request is admitted.
    pub service_account: Option<ServiceAccount>,
    pub verb: String,
    pub target: AccessTarget,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAccount {
    pub namespace: String,
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessTarget {
    /// A path that is no resource, such as `/healthz`.
    Path(String),
    Resource(ResourceAccess),
}

/// Empty fields are unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceAccess {
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    pub field_selector: String,
    pub label_selector: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    pub is_allowed: bool,
    pub reason: String,
    pub error: Option<String>,
}

#[derive(Debug)]
pub enum Authorization<'a> {
    Authorizer(Subject<'a>),
    Path(Subject<'a>, String),
    Group(Subject<'a>, String),
    Resource(Subject<'a>, ResourceAccess),
    Decision(Decision),
}

/// Whose rights are checked, and by whom.
#[derive(Clone)]
pub struct Subject<'a> {
    pub authorizer: &'a dyn Authorizer,
    pub service_account: Option<ServiceAccount>,
}

impl fmt::Debug for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.service_account.fmt(f)
    }
}

impl Authorization<'_> {
    /// The length of its texts.
    pub fn bytes(&self) -> usize {
        match self {
            Authorization::Authorizer(_) => 0,
            Authorization::Path(_, text) | Authorization::Group(_, text) => text.len(),
            Authorization::Resource(_, access) => [
                &access.group,
                &access.resource,
                &access.subresource,
                &access.namespace,
                &access.name,
                &access.field_selector,
                &access.label_selector,
            ]
            .map(String::len)
            .iter()
            .sum(),
            Authorization::Decision(decision) => decision.reason.len(),
        }
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Authorization::Authorizer(_) => "kubernetes.authorization.Authorizer",
            Authorization::Path(..) => "kubernetes.authorization.PathCheck",
            Authorization::Group(..) => "kubernetes.authorization.GroupCheck",
            Authorization::Resource(..) => "kubernetes.authorization.ResourceCheck",
            Authorization::Decision(_) => "kubernetes.authorization.Decision",
        }
    }
}

impl<'a> From<Authorization<'a>> for Value<'a> {
    fn from(authorization: Authorization<'a>) -> Value<'a> {
        Value::Authorization(Rc::new(authorization))
    }
}

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        ".path" => |_, arguments| {
            let path = not_blank("path", string(argument(arguments, 1)?)?)?;
            Ok(Authorization::Path(subject(argument(arguments, 0)?)?.clone(), path).into())
        },
        ".group" => |_, arguments| {
            let group = string(argument(arguments, 1)?)?.to_owned();
            Ok(Authorization::Group(subject(argument(arguments, 0)?)?.clone(), group).into())
        },
        ".serviceAccount" => |_, arguments| {
            let account = service_account(
                string(argument(arguments, 1)?)?,
                string(argument(arguments, 2)?)?,
            )?;
            let subject = Subject {
                authorizer: subject(argument(arguments, 0)?)?.authorizer,
                service_account: Some(account),
            };
            Ok(Authorization::Authorizer(subject).into())
        },
        ".resource" => resource,
        ".subresource" => |_, arguments| refine(arguments, |access| &mut access.subresource),
        ".namespace" => |_, arguments| refine(arguments, |access| &mut access.namespace),
        ".name" => |_, arguments| refine(arguments, |access| &mut access.name),
        ".fieldSelector" => |_, arguments| refine(arguments, |access| &mut access.field_selector),
        ".labelSelector" => |_, arguments| refine(arguments, |access| &mut access.label_selector),
        ".check" => |_, arguments| check(argument(arguments, 0)?, string(argument(arguments, 1)?)?),
        ".allowed" => |_, arguments| Ok(Value::Bool(decision(arguments)?.is_allowed)),
        ".errored" => |_, arguments| Ok(Value::Bool(decision(arguments)?.error.is_some())),
        ".reason" => |meter, arguments| new_text(meter, &decision(arguments)?.reason),
        ".error" => |meter, arguments| {
            let error = decision(arguments)?.error.as_deref();
            new_text(meter, error.unwrap_or_default())
        },
        _ => return None,
    })
}

fn authorization<'v, 'a>(value: &'v Value<'a>) -> Result<&'v Authorization<'a>> {
    match value {
        Value::Authorization(authorization) => Ok(authorization),
        _ => Err(Error::no_overload()),
    }
}

fn subject<'v, 'a>(value: &'v Value<'a>) -> Result<&'v Subject<'a>> {
    match authorization(value)? {
        Authorization::Authorizer(subject) => Ok(subject),
        _ => Err(Error::no_overload()),
    }
}

fn decision<'v>(arguments: &'v [Value]) -> Result<&'v Decision> {
    match authorization(argument(arguments, 0)?)? {
        Authorization::Decision(decision) => Ok(decision),
        _ => Err(Error::no_overload()),
    }
}

fn not_blank(what: &str, text: &str) -> Result<String> {
    if text.trim().is_empty() {
        return Err(Error::new(format!("{what} must not be empty")));
    }
    Ok(text.to_owned())
}

fn service_account(namespace: &str, name: &str) -> Result<ServiceAccount> {
    if names::check_subdomain(name).is_err() {
        return Err(Error::new("Invalid service account name"));
    }
    if names::check_label(namespace).is_err() {
        return Err(Error::new("Invalid service account namespace"));
    }
    Ok(ServiceAccount {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    })
}

fn resource<'a>(
    _: &mut crate::evaluator::meter::Meter,
    arguments: &[Value<'a>],
) -> Result<Value<'a>> {
    let Authorization::Group(subject, group) = authorization(argument(arguments, 0)?)? else {
        return Err(Error::no_overload());
    };
    let access = ResourceAccess {
        group: group.clone(),
        resource: not_blank("resource", string(argument(arguments, 1)?)?)?,
        ..ResourceAccess::default()
    };
    Ok(Authorization::Resource(subject.clone(), access).into())
}

/// Changes a field of the resource that is asked about.
fn refine<'a>(
    arguments: &[Value<'a>],
    field: fn(&mut ResourceAccess) -> &mut String,
) -> Result<Value<'a>> {
    let Authorization::Resource(subject, access) = authorization(argument(arguments, 0)?)? else {
        return Err(Error::no_overload());
    };
    let mut access = access.clone();
    string(argument(arguments, 1)?)?.clone_into(field(&mut access));
    Ok(Authorization::Resource(subject.clone(), access).into())
}

fn check<'a>(target: &Value<'a>, verb: &str) -> Result<Value<'a>> {
    let (subject, target) = match authorization(target)? {
        Authorization::Path(subject, path) => (subject, AccessTarget::Path(path.clone())),
        Authorization::Resource(subject, access) => {
            (subject, AccessTarget::Resource(access.clone()))
        }
        _ => return Err(Error::no_overload()),
    };
    let request = AccessRequest {
        service_account: subject.service_account.clone(),
        verb: verb.to_owned(),
        target,
    };
    let decision = subject.authorizer.authorize(&request);
    Ok(Authorization::Decision(decision).into())
}
