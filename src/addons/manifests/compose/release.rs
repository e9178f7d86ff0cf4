//! Loads a project for a release, and records what it would publish.

use coracle_compose::{Error, Files, LoadOptions, Project};
use coracle_object::json_fields::{map, text};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The loader sets these itself.
const BUILT_IN_VARIABLES: [&str; 2] = ["COMPOSE_PROJECT_NAME", "PWD"];

/// The variables that a release declares.
#[derive(Debug, Clone, Default)]
pub struct Declared {
    /// The text that stands for each until a site replaces it.
    pub markers: BTreeMap<String, String>,
    /// Those that may be public, with their defaults.
    pub public: BTreeMap<String, Option<String>>,
}

/// What a release's projects take from outside their Compose files.
#[derive(Debug, Default)]
pub struct ProjectInputs {
    pub undeclared: BTreeSet<String>,
    /// Public variables in keys such as `image`, which cannot wait for a site's value.
    pub resolved: BTreeSet<String>,
    pub variable_files: BTreeSet<PathBuf>,
    /// The keys of `secrets` that have their content from a file or the Compose file.
    pub literal_secrets: BTreeSet<String>,
}

#[derive(Debug)]
pub struct ReleaseLoader {
    declared: Declared,
    inputs: RefCell<ProjectInputs>,
}

impl ReleaseLoader {
    pub fn new(declared: Declared) -> ReleaseLoader {
        ReleaseLoader {
            declared,
            inputs: RefCell::default(),
        }
    }

    pub fn into_inputs(self) -> ProjectInputs {
        self.inputs.into_inner()
    }

    pub fn load(&self, mut options: LoadOptions, files: &dyn Files) -> Result<Project, Error> {
        options.placeholders.clone_from(&self.declared.markers);

        // Each round gives one misplaced public variable its default, or leaves it to `.env`.
        let mut misplaced = BTreeMap::new();
        let project = loop {
            let error = match coracle_compose::load(&options, files) {
                Ok(project) => break project,
                Err(error) => error,
            };
            let name = error.misplaced_variable.as_ref();
            let public = name.and_then(|name| self.declared.public.get_key_value(name));
            let Some((name, default)) = public else {
                return Err(error);
            };

            options.placeholders.remove(name);
            if let Some(default) = default {
                options.environment.insert(name.clone(), default.clone());
            }
            misplaced.insert(name, error);
        };

        for (name, error) in misplaced {
            if !project.environment.contains_key(name) {
                return Err(error);
            }
            self.inputs.borrow_mut().resolved.insert(name.clone());
        }
        self.record(&project);
        Ok(project)
    }

    fn record(&self, project: &Project) {
        let mut inputs = self.inputs.borrow_mut();
        let mut used = project.usage.names.clone();
        for section in ["/secrets", "/configs"] {
            for (key, definition) in map(&project.model, section) {
                match text(definition, "/environment") {
                    "" if section == "/secrets" => inputs.literal_secrets.insert(key.clone()),
                    "" => continue,
                    name => used.insert(name.to_owned()),
                };
            }
        }

        used.retain(|name| {
            !self.declared.markers.contains_key(name)
                && !BUILT_IN_VARIABLES.contains(&name.as_str())
        });
        inputs.undeclared.extend(used);
        inputs.variable_files.extend(project.usage.files.clone());
    }
}
