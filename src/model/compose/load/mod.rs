//! Turns Compose files into the model that `docker compose config` prints.
//!
//! Each document is parsed (`yaml`), interpolated, rewritten in the long syntax (`short`) and merged (`assemble`). The
//! result is checked and converted to JSON (`decode`), completed (`normalize`) and narrowed (`select`). One table,
//! `schema`, drives the rewriting, merging and checking.

mod assemble;
mod command;
mod consistency;
mod context;
mod decode;
mod discover;
mod dotenv;
mod fields;
mod finish;
mod interpolate;
mod merge;
mod mounts;
mod node;
mod normalize;
mod options;
mod paths;
mod placeholders;
mod ports;
mod print;
mod project;
mod scalar;
mod schema;
mod select;
mod short;
#[cfg(test)]
mod tests;
mod types;
mod usage;
mod yaml;

pub use context::FILE_BYTES_MAX;
pub use options::{FILE_NAMES, LoadOptions};
pub use project::Project;
pub use scalar::parse_bytes;
pub use usage::VariableUsage;

use crate::{Error, Files};
use context::{Context, Scope};
use discover::Inputs;
use fields::Fields;
use node::Node;
use serde_json::Value;

/// Loads a project. Stops at the first error.
pub fn load(options: &LoadOptions, files: &dyn Files) -> Result<Project, Error> {
    load_project(&Context::new(options, files))
        .map_err(|error| placeholders::explain(error, options))
}

fn load_project(context: &Context) -> Result<Project, Error> {
    let Inputs {
        files,
        directory,
        mut variables,
    } = discover::inputs(context)?;
    let mut documents = Vec::new();
    for file in &files {
        documents.extend(yaml::read(file, context)?);
    }

    // The files may use the project's name as a variable.
    let name = discover::project_name(
        &documents,
        &Scope {
            context,
            directory: &directory,
            variables: &variables,
        },
    )?;
    variables.insert(discover::PROJECT_NAME.to_owned(), name.clone());
    let scope = Scope {
        context,
        directory: &directory,
        variables: &variables,
    };

    let source = assemble::assemble(documents, &scope, &[])?;
    let source = source.filter(|root| root.entries().any(|(key, _)| key != "version"));
    let source = source.ok_or_else(|| Error {
        location: files.first().map(|file| context.first_line(file)),
        ..Error::new("the Compose file is empty")
    })?;
    let mut model = decode_project(&source)?;
    normalize::add_defaults(&mut model, &name, context)
        .map_err(|error| error.at(&source.location))?;

    let mut disabled_services = select::apply_profiles(&mut model, &scope)?;
    consistency::check(&model, &disabled_services, &source)?;
    disabled_services.extend(select::apply_names(&mut model, context.options));
    select::remove_unused_resources(&mut model);
    normalize::read_variable_files(&mut model, &source, &scope)?;
    placeholders::check(&model, &[], &source, context.options)?;
    model.set("name", name.as_str());
    model.remove("version");
    model.remove("models");

    let mut environment = context.included_variables.take();
    environment.extend(variables);
    let warnings = context.warnings.take().into_iter();
    Ok(Project {
        name,
        system: context.options.system,
        directory,
        model,
        disabled_services,
        environment,
        warnings: warnings
            .map(|(message, location)| Error::new(message).at(&location))
            .collect(),
        usage: context.usage.take(),
        source,
    })
}

/// Only the top level keeps its extensions.
fn decode_project(source: &Node) -> Result<Value, Error> {
    let mut model = decode::decode(source, schema::PROJECT)?;
    for (key, extension) in source.entries().filter(|(key, _)| key.starts_with("x-")) {
        model.set(key, decode::decode(extension, types::Type::Any)?);
    }
    Ok(model)
}
