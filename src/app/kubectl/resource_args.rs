//! Parses resource arguments: `pods`, `pods,svc`, `pod web`, `pod/web svc/web`.

use super::discovery::{Discovery, Resource};

/// A resource type as typed, with an object's name if one was given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceArg {
    pub resource: String,
    pub name: Option<String>,
}

/// A resource type of the server, with an object's name or `None` for all objects.
#[derive(Debug, Clone)]
pub struct ResolvedResource {
    pub resource: Resource,
    pub name: Option<String>,
    /// The namespace of an object in a manifest; otherwise the command's.
    pub namespace: Option<String>,
}

/// Parses the arguments by kubectl's rules.
pub fn parse(arguments: &[String]) -> Result<Vec<ResourceArg>, anyhow::Error> {
    let Some((first, names)) = arguments.split_first() else {
        anyhow::bail!("you must specify the type of resource, for example `pods`");
    };
    if arguments.iter().any(|argument| argument.contains('/')) {
        return arguments.iter().map(|argument| pair(argument)).collect();
    }
    let types: Vec<&str> = first.split(',').filter(|kind| !kind.is_empty()).collect();
    if types.is_empty() {
        anyhow::bail!("you must specify the type of resource, for example `pods`");
    }
    if let Some(empty) = names.iter().position(String::is_empty) {
        anyhow::bail!("resource name {} may not be empty", empty + 1);
    }
    let mut targets = Vec::new();
    for word in types {
        if names.is_empty() {
            targets.push(ResourceArg {
                resource: word.to_owned(),
                name: None,
            });
        }
        targets.extend(names.iter().map(|name| ResourceArg {
            resource: word.to_owned(),
            name: Some(name.clone()),
        }));
    }
    Ok(targets)
}

fn pair(argument: &str) -> Result<ResourceArg, anyhow::Error> {
    let Some((resource, name)) = argument.split_once('/') else {
        anyhow::bail!(
            "there is no need to specify a resource type as a separate argument when passing arguments in resource/name form (e.g. `coracle get resource/<resource_name>` instead of `coracle get resource resource/<resource_name>`)"
        );
    };
    if resource.contains(',') {
        anyhow::bail!("a single resource type is needed in resource/name form, not \"{argument}\"");
    }
    if resource.is_empty() || name.is_empty() || name.contains('/') {
        anyhow::bail!(
            "arguments in resource/name form must have a single resource and name, not \"{argument}\""
        );
    }
    Ok(ResourceArg {
        resource: resource.to_owned(),
        name: Some(name.to_owned()),
    })
}

/// Resolves each target to a resource of the server. A category becomes several.
pub fn resolve(
    discovery: &Discovery,
    targets: &[ResourceArg],
) -> Result<Vec<ResolvedResource>, anyhow::Error> {
    let mut resolved = Vec::new();
    for target in targets {
        for resource in discovery.expand(&target.resource)? {
            resolved.push(ResolvedResource {
                resource,
                name: target.name.clone(),
                namespace: None,
            });
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_arguments_like_kubectl() {
        for (line, expected) in [
            ("pods", Some("pods")),
            ("pods,svc", Some("pods svc")),
            ("pods,", Some("pods")),
            ("pod a b", Some("pod/a pod/b")),
            ("pods,svc a", Some("pods/a svc/a")),
            ("pod/a svc/b", Some("pod/a svc/b")),
            ("pod pod/a", None),
            ("pod/a b", None),
            ("pods,svc/a", None),
            ("pod/", None),
            ("/a", None),
            ("pod/a/b", None),
            (",", None),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let parsed = parse(&arguments).ok().map(|targets| {
                let texts: Vec<String> = targets
                    .into_iter()
                    .map(|target| match target.name {
                        Some(name) => format!("{}/{name}", target.resource),
                        None => target.resource,
                    })
                    .collect();
                texts.join(" ")
            });
            assert_eq!(parsed.as_deref(), expected, "{line}");
        }
        assert!(parse(&[]).is_err());
        assert!(parse(&["pod".to_owned(), String::new()]).is_err());
    }
}
