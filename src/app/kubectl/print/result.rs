//! Prints the results of writes.

use super::document;
use super::object_format::ObjectFormat;
use crate::discovery::Resource;
use crate::verbs::write_args::WriteArgs;
use coracle_object::json_fields;
use serde_json::{Value, json};
use std::cell::Cell;

/// Prints one result after the other.
#[derive(Debug)]
pub struct ResultPrinter<'a> {
    args: &'a WriteArgs,
    printed: Cell<usize>,
}

impl<'a> ResultPrinter<'a> {
    pub fn new(args: &'a WriteArgs) -> ResultPrinter<'a> {
        ResultPrinter {
            args,
            printed: Cell::new(0),
        }
    }

    /// Prints `deployment.apps/web created (dry run)`, or the object itself.
    pub fn print(
        &self,
        resource: &Resource,
        object: &Value,
        done: &str,
    ) -> Result<(), anyhow::Error> {
        let text = self.text(resource, object, done)?;
        match &self.args.output {
            Some(format) => format.print(&text),
            None => print!("{text}"),
        }
        Ok(())
    }

    /// Prints whole objects: one as it is, several as a `List`.
    pub fn print_together(&self, mut objects: Vec<Value>) -> Result<(), anyhow::Error> {
        let object = if objects.len() == 1 {
            objects.remove(0)
        } else {
            json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": objects})
        };
        self.print(&Resource::default(), &object, "")
    }

    fn text(
        &self,
        resource: &Resource,
        object: &Value,
        done: &str,
    ) -> Result<String, anyhow::Error> {
        let name = json_fields::text(object, "/metadata/name");
        let before = self.printed.replace(self.printed.get() + 1);
        let label = format!("{}/{name}", resource.label());
        let Some(format) = &self.args.output else {
            return Ok(format!("{label} {done}{}\n", self.args.dry_run.suffix()));
        };
        let mut shown = object.clone();
        if !self.args.show_managed_fields {
            shown = document::without_managed_fields(shown);
        }
        let text = format.text(&label, &shown)?;
        if before > 0 && *format == ObjectFormat::Yaml {
            return Ok(format!("---\n{text}"));
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::new_object::{new_object, resource_of};
    use crate::verbs::write_args::DryRun;

    #[test]
    fn output_matches_kubectl() {
        let object = new_object("apps/v1", "Deployment", "web");
        let resource = resource_of(&object).unwrap();
        for (dry_run, output, expected) in [
            (DryRun::None, None, "deployment.apps/web created\n"),
            (
                DryRun::Client,
                None,
                "deployment.apps/web created (dry run)\n",
            ),
            (
                DryRun::Server,
                None,
                "deployment.apps/web created (server dry run)\n",
            ),
            (
                DryRun::Client,
                Some(ObjectFormat::Name),
                "deployment.apps/web\n",
            ),
        ] {
            let args = WriteArgs {
                dry_run,
                output,
                ..WriteArgs::default()
            };
            let text = ResultPrinter::new(&args)
                .text(&resource, &object, "created")
                .unwrap();
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn documents_are_separated_and_lack_managed_fields() {
        let args = WriteArgs {
            output: Some(ObjectFormat::Yaml),
            ..WriteArgs::default()
        };
        let mut object = new_object("v1", "Pod", "a");
        object["metadata"]["managedFields"] = json!([]);
        let resource = resource_of(&object).unwrap();
        let printer = ResultPrinter::new(&args);
        let first = printer.text(&resource, &object, "").unwrap();
        assert!(first.starts_with("apiVersion"));
        assert!(!first.contains("managedFields"));
        let second = printer.text(&resource, &object, "").unwrap();
        assert_eq!(second, format!("---\n{first}"));
    }
}
