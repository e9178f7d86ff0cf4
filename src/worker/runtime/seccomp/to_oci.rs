//! Policies in JSON, for OCI runtimes of the host: the `seccomp` object that `profile` reads.

use super::{Action, Condition, Operator, Policy, Rule};
use serde_json::{Value, json};

pub fn to_json(policy: &Policy) -> Value {
    let (default, errno) = action(policy.default);
    json!({
        "defaultAction": default,
        "defaultErrnoRet": errno,
        "architectures": policy.architectures.iter().map(|architecture| architecture.oci_name()).collect::<Vec<_>>(),
        "syscalls": policy.rules.iter().map(rule).collect::<Vec<_>>(),
    })
}

fn rule(rule: &Rule) -> Value {
    let (action, errno) = action(rule.action);
    let conditions: Vec<Value> = rule.conditions.iter().map(condition).collect();
    json!({"names": rule.names, "action": action, "errnoRet": errno, "args": conditions})
}

/// The name and the error number, if the action has one.
fn action(action: Action) -> (&'static str, Option<u16>) {
    match action {
        Action::Allow => ("SCMP_ACT_ALLOW", None),
        Action::Log => ("SCMP_ACT_LOG", None),
        Action::Errno(number) => ("SCMP_ACT_ERRNO", Some(number)),
        Action::Trap => ("SCMP_ACT_TRAP", None),
        Action::Trace(data) => ("SCMP_ACT_TRACE", Some(data)),
        Action::KillThread => ("SCMP_ACT_KILL_THREAD", None),
        Action::KillProcess => ("SCMP_ACT_KILL_PROCESS", None),
    }
}

fn condition(condition: &Condition) -> Value {
    let (operator, value, second) = match condition.operator {
        Operator::Equal => ("SCMP_CMP_EQ", condition.value, 0),
        Operator::NotEqual => ("SCMP_CMP_NE", condition.value, 0),
        Operator::Less => ("SCMP_CMP_LT", condition.value, 0),
        Operator::LessOrEqual => ("SCMP_CMP_LE", condition.value, 0),
        Operator::Greater => ("SCMP_CMP_GT", condition.value, 0),
        Operator::GreaterOrEqual => ("SCMP_CMP_GE", condition.value, 0),
        Operator::Masked(mask) => ("SCMP_CMP_MASKED_EQ", mask, condition.value),
    };
    json!({"index": condition.argument, "value": value, "valueTwo": second, "op": operator})
}

#[cfg(test)]
mod tests {
    use super::super::{profile, runtime_default};
    use super::*;

    #[test]
    fn the_default_policy_is_read_back() {
        let policy = runtime_default::policy(&["CAP_SYS_CHROOT".to_owned()], (6, 12));
        let text = to_json(&policy).to_string();
        assert_eq!(profile::parse(&text).unwrap(), policy);
    }
}
