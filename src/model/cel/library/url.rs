//! The functions for URLs.

use super::strings::{new_text, string};
use super::{Function, argument};
use crate::evaluator::value::{Error, Key, List, Result, Value};
use coracle_object::url::{Url, parse, unescape};
use std::collections::BTreeMap;
use std::rc::Rc;

fn query<'a>(url: &Url) -> Value<'a> {
    let decode = |text| {
        let text = unescape(text, true)?;
        Some(Value::text(String::from_utf8_lossy(&text)))
    };
    let mut parameters = BTreeMap::new();
    for parameter in url.query.split('&') {
        let (key, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        if parameter.is_empty() || parameter.contains(';') {
            continue;
        }
        let key = decode(key).and_then(|key| Key::new(&key));
        if let (Some(key), Some(value)) = (key, decode(value)) {
            let values = parameters
                .entry(key)
                .or_insert_with(|| Value::list(Vec::new()));
            if let Value::List(List::Built(values, _)) = values
                && let Some(values) = Rc::get_mut(values)
            {
                values.elements.push(value);
            }
        }
    }
    Value::map(parameters)
}

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "url" => |meter, arguments| {
            let text = string(argument(arguments, 0)?)?;
            meter.allocate(text.len())?;
            let url = parse(text).map_err(|fault| {
                Error::new(format!(
                    "URL parse error during conversion from string: {fault}"
                ))
            })?;
            Ok(Value::Url(Rc::new(url)))
        },
        "isURL" => |meter, arguments| {
            let text = string(argument(arguments, 0)?)?;
            meter.allocate(text.len())?;
            Ok(Value::Bool(parse(text).is_ok()))
        },
        ".getScheme" => |meter, arguments| new_text(meter, &url(arguments)?.scheme),
        ".getHost" => |meter, arguments| new_text(meter, &url(arguments)?.host),
        ".getHostname" => |meter, arguments| new_text(meter, url(arguments)?.host_and_port().0),
        ".getPort" => |meter, arguments| new_text(meter, url(arguments)?.host_and_port().1),
        ".getEscapedPath" => |meter, arguments| new_text(meter, &url(arguments)?.path),
        ".getQuery" => |meter, arguments| {
            let url = url(arguments)?;
            let parameters = url.query.split('&').count();
            meter.allocate(url.query.len() * 3 + parameters * 8 * size_of::<Value>())?;
            Ok(query(url))
        },
        _ => return None,
    })
}

fn url<'v>(arguments: &'v [Value]) -> Result<&'v Url> {
    match argument(arguments, 0)? {
        Value::Url(url) => Ok(url),
        _ => Err(Error::no_overload()),
    }
}
