//! Texts with nginx's variables, such as `https://$host$request_uri`.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variable {
    Scheme,
    Host,
    HostAndPort,
    Method,
    Path,
    Query,
    /// `?` if there is a query.
    QueryMark,
    PathAndQuery,
    EscapedPathAndQuery,
    ClientAddress,
    Namespace,
    ServiceName,
    ServicePort,
    /// A group of the route's pattern.
    Capture(usize),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("the variable ${0} is not supported")]
    Variable(String),
    #[error("it contains a control character")]
    Control,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Box<str>),
    Variable(Variable),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Template(Vec<Part>);

impl Template {
    pub fn parse(text: &str) -> Result<Template, TemplateError> {
        if text.contains(char::is_control) {
            return Err(TemplateError::Control);
        }

        let mut pieces = text.split('$');
        let mut parts = vec![Part::Text(pieces.next().unwrap_or_default().into())];
        for piece in pieces {
            let braced = piece
                .strip_prefix('{')
                .and_then(|rest| rest.split_once('}'));
            let (name, rest) = braced.unwrap_or_else(|| piece.split_at(name_length(piece)));
            let variable =
                variable(name).ok_or_else(|| TemplateError::Variable(name.to_owned()))?;
            parts.extend([Part::Variable(variable), Part::Text(rest.into())]);
        }
        Ok(Template(parts))
    }

    /// `append` adds the value of a variable to the text.
    pub fn expand(&self, append: &dyn Fn(Variable, &mut String)) -> String {
        let mut expanded = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => expanded.push_str(text),
                Part::Variable(variable) => append(*variable, &mut expanded),
            }
        }
        expanded
    }
}

fn name_length(text: &str) -> usize {
    if text.starts_with(|sign: char| sign.is_ascii_digit()) {
        return 1;
    }
    text.find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_')
        .unwrap_or(text.len())
}

fn variable(name: &str) -> Option<Variable> {
    Some(match name {
        "scheme" | "pass_access_scheme" => Variable::Scheme,
        "host" | "server_name" => Variable::Host,
        "http_host" | "best_http_host" => Variable::HostAndPort,
        "request_method" => Variable::Method,
        "uri" => Variable::Path,
        "args" | "query_string" => Variable::Query,
        "is_args" => Variable::QueryMark,
        "request_uri" => Variable::PathAndQuery,
        "escaped_request_uri" => Variable::EscapedPathAndQuery,
        "remote_addr" => Variable::ClientAddress,
        "namespace" => Variable::Namespace,
        "service_name" => Variable::ServiceName,
        "service_port" => Variable::ServicePort,
        _ => Variable::Capture(name.parse().ok().filter(|group| (1..=9).contains(group))?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn only_variables_are_replaced(text in "[^$\\pC]{0,8}") {
            let template = Template::parse(&format!("{text}$1{text}${{host}}{text}$uri")).unwrap();
            let expanded = template.expand(&|_, expanded| expanded.push('$'));
            proptest::prop_assert_eq!(expanded, format!("{text}$").repeat(3));
        }
    }
}
