//! Prints whole objects for `get`, in any format but the server's tables.

use super::columns::ColumnsPrinter;
use super::format::Format;
use super::{GetArgs, fetch, sort};
use crate::connect::Session;
use crate::print::document::without_managed_fields;
use crate::print::object_format::ObjectFormat;
use crate::resource_args::ResolvedResource;
use crate::{Outcome, error};
use coracle_object::json_fields::at;
use serde_json::{Value, json};

pub async fn run(args: &GetArgs, session: &Session, resolved: Vec<ResolvedResource>) -> Outcome {
    let single =
        matches!(resolved.as_slice(), [only] if only.name.is_some()) && args.is_single_source();
    let mut objects = Vec::new();
    let mut failed = false;
    for target in &resolved {
        match fetch::objects(args, session, target).await {
            Ok(found) => objects.extend(found),
            Err(cause) if args.ignore_not_found && cause.is_not_found() => {}
            Err(cause) => {
                error::print(&cause.into());
                failed = true;
            }
        }
    }
    if objects.is_empty() && (args.ignore_not_found || single) {
        return Ok(error::exit_code(failed));
    }
    let shown = if single {
        objects.pop().unwrap_or_default()
    } else {
        if let Some(path) = &args.sort_by {
            objects = sort::sort_by(path, objects, |object| object)?;
        }
        json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": objects})
    };
    DocumentPrinter::default().print(args, shown)?;
    Ok(error::exit_code(failed))
}

/// Prints objects one after the other.
#[derive(Debug, Default)]
pub struct DocumentPrinter {
    columns: ColumnsPrinter,
}

impl DocumentPrinter {
    /// Prints an object or a `List` of objects.
    pub fn print(&mut self, args: &GetArgs, mut object: Value) -> Result<(), anyhow::Error> {
        let Some(output) = &args.output else {
            return Ok(());
        };
        match &output.format {
            Format::Wide => {}
            Format::Columns(columns) => {
                let rows = self
                    .columns
                    .print(columns, !args.no_headers, members(&object))?;
                print!("{rows}");
            }
            Format::Object(ObjectFormat::Name) => {
                for object in members(&object) {
                    println!("{}", label(object));
                }
            }
            Format::Object(format) => {
                if !args.show_managed_fields {
                    object = without_managed_fields(object);
                }
                format.print(&format.text("", &object)?);
            }
        }
        Ok(())
    }
}

/// The items of a `List`, or the object itself.
fn members(object: &Value) -> &[Value] {
    match &object["items"] {
        Value::Array(items) if object["kind"] == "List" => items,
        _ => std::slice::from_ref(object),
    }
}

/// `deployment.apps/web`
fn label(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let kind = text(&object["kind"]).to_lowercase();
    let name = text(at(object, "/metadata/name").unwrap_or_default());
    match text(&object["apiVersion"]).split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{name}"),
        None => format!("{kind}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_the_group() {
        for (version, expected) in [("v1", "pod/a"), ("apps/v1", "pod.apps/a")] {
            let object = json!({"apiVersion": version, "kind": "Pod", "metadata": {"name": "a"}});
            assert_eq!(label(&object), expected);
            let list = json!({"kind": "List", "items": [object]});
            assert_eq!(members(&list).len(), 1);
        }
    }
}
