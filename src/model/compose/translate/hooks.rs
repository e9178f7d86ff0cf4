//! A service's `post_start` and `pre_stop`.

use super::commands::{SecretWords, Syntax};
use super::container::Container;
use super::security::user_of;
use super::setting::Setting;
use coracle_object::json_fields::FieldsMut;
use coracle_object::names::check_environment_name;
use coracle_records::compose::Hook;
use serde_json::Value;

pub fn set(service: &Setting, container: &mut Container, secret_words: &mut SecretWords) {
    let Container { spec, options, .. } = container;
    for (key, field, option) in [
        ("post_start", "postStart", &mut options.post_start),
        ("pre_stop", "preStop", &mut options.pre_stop),
    ] {
        let settings = service.get(key).children();
        let hooks: Vec<Hook> = settings
            .iter()
            .map(|setting| hook(setting, secret_words))
            .collect();
        let Some(first) = hooks.first() else { continue };

        let command = Value::from(first.command.clone());
        spec.set(["lifecycle", field, "exec", "command"], command);

        // A container's own hook is a single command without settings.
        let plain = Hook {
            command: first.command.clone(),
            ..Hook::default()
        };
        if hooks != [plain] {
            *option = hooks;
        }
    }
}

fn hook(setting: &Setting, secret_words: &mut SecretWords) -> Hook {
    let command = setting.get("command");
    if !command.is_set() {
        setting.refuse("needs a `command`");
    }
    let directory = setting.get("working_dir");
    if directory.is_set() && !directory.text().starts_with('/') {
        directory.refuse("must be an absolute path");
    }

    let variables = setting.get("environment").children();
    Hook {
        command: secret_words.hide(&command.children(), Syntax::Verbatim),
        user: Some(user_of(setting)).filter(|user| !user.is_empty()),
        is_privileged: setting.get("privileged").is_set(),
        working_dir: directory.is_set().then(|| directory.text().to_owned()),
        environment: variables
            .iter()
            .map(|variable| environment_entry(variable, secret_words))
            .collect(),
    }
}

/// Values are secret, like those of the service's own variables.
fn environment_entry(variable: &Setting, secret_words: &mut SecretWords) -> String {
    let name = variable.key();
    if let Err(reason) = check_environment_name(name) {
        variable.refuse(reason);
    }

    if variable.value.is_null() {
        name.to_owned()
    } else {
        secret_words.add(format!("{name}={}", variable.text()))
    }
}
