//! Finds the names for which a skipped block asks for encryption or access control.

use crate::forward::is_encrypted;
use crate::limits::ZONES_MAX;
use crate::syntax::Directive;
use crate::zones::Zones;

fn is_protection(directive: &Directive<'_>) -> bool {
    matches!(directive.name(), "acl" | "grpc" | "tls" | "tls_servername")
        || directive.arguments().iter().copied().any(is_encrypted)
        || directive.body.iter().any(is_protection)
}

/// The protected zones of a key, or of one server block. The text may have any mistake. Returns at most one more
/// than [`ZONES_MAX`].
pub fn protected_zones(directives: &[Directive<'_>], is_server: bool) -> Vec<String> {
    let mut protected = Vec::new();
    let mut current = Zones::root();
    for directive in directives {
        visit(directive, is_server, &mut current, &mut protected);
    }
    protected
}

/// `current`: the zones of the last line that looked like the start of a server block.
fn visit(
    directive: &Directive<'_>,
    expects_zone: bool,
    current: &mut Zones,
    protected: &mut Vec<String>,
) {
    let name = directive.name();
    if matches!(name, "forward" | "proxy" | "grpc" | "acl") {
        if is_protection(directive) {
            let own = valid_zones(directive.arguments());
            let own = if own.0.is_empty() { Zones::root() } else { own };
            let both = |zone: &&String| own.contains(zone) && current.contains(zone);
            protected.extend(own.0.iter().chain(&current.0).filter(both).cloned());
            protected.sort();
            protected.dedup();
            protected.truncate(ZONES_MAX + 1);
        }
    } else {
        let opens_block =
            !directive.body.is_empty() || directive.words.iter().any(|word| word.ends_with('{'));
        let is_plugin = matches!(name, "hosts" | "template" | "rewrite" | "cache");
        let is_dotted = name.contains('.');
        if expects_zone && is_dotted || opens_block && !is_plugin && (expects_zone || is_dotted) {
            *current = valid_zones(&directive.words);
        }
    }

    for inner in &directive.body {
        visit(inner, false, current, protected);
    }
}

fn valid_zones(words: &[&str]) -> Zones {
    let zones = words
        .iter()
        .filter_map(|word| Zones::parse(&[word.trim_end_matches('{')]).ok());
    Zones(
        zones
            .flat_map(|zones| zones.0)
            .take(ZONES_MAX + 1)
            .collect(),
    )
}
