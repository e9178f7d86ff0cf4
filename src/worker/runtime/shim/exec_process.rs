//! Changes the container's `process` of the OCI specification for a command that has settings of its own.

use crate::types::ExecOverrides;
use crate::users::User;
use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};

/// `first` is the host's ID of the pod's root.
pub fn set_user(process: &mut Value, user: &User, first: u32) {
    let groups: Vec<u32> = user.additional_gids.iter().map(|id| first + id).collect();
    let ids = json!({"uid": first + user.uid, "gid": first + user.gid, "additionalGids": groups});
    process.set("user", ids);
    set_variable(process, &format!("HOME={}", user.home));
}

/// Sets the working directory and the variables.
pub fn apply(process: &mut Value, overrides: &ExecOverrides) {
    if let Some(directory) = &overrides.working_dir {
        process.set("cwd", directory.as_str());
    }
    for entry in &overrides.env {
        set_variable(process, entry);
    }
}

/// An entry without `=` removes the variable.
fn set_variable(process: &mut Value, entry: &str) {
    let Some(env) = process.field_mut("env").as_array_mut() else {
        return;
    };
    env.retain(|other| other.as_str().map(name_of) != Some(name_of(entry)));
    if entry.contains('=') {
        env.push(entry.into());
    }
}

fn name_of(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_gets_its_own_user_and_variables() {
        let mut process = json!({"cwd": "/", "env": ["HOME=/root", "A=1", "AB=2", "C=3"]});
        let user = User {
            uid: 5,
            gid: 6,
            additional_gids: vec![7],
            home: "/srv".to_owned(),
        };
        let overrides = ExecOverrides {
            working_dir: Some("/tmp".to_owned()),
            env: vec!["A=x=y".to_owned(), "C".to_owned()],
            ..ExecOverrides::default()
        };

        set_user(&mut process, &user, 1000);
        apply(&mut process, &overrides);
        let expected = json!({
            "cwd": "/tmp",
            "env": ["AB=2", "HOME=/srv", "A=x=y"],
            "user": {"uid": 1005, "gid": 1006, "additionalGids": [1007]},
        });
        assert_eq!(process, expected);
    }
}
