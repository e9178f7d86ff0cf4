//! `coracle certificate`: approves or denies requests for certificates.
//! <https://kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests/#approval-rejection>

use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::print::object_format::ObjectFormat;
use crate::select::{SelectArgs, SelectedObject, select};
use clap::Subcommand;
use coracle_object::json_fields::{FieldsMut, list, text};
use serde_json::{Value, json};

/// Attempts if others change the request at the same time.
const ATTEMPTS_MAX: usize = 10;

#[derive(Debug, clap::Args)]
pub struct CertificateArgs {
    #[command(subcommand)]
    verb: CertificateVerb,
}

#[derive(Debug, Subcommand)]
enum CertificateVerb {
    /// Approve certificate signing requests.
    Approve(DecisionArgs),
    /// Deny certificate signing requests.
    Deny(DecisionArgs),
}

#[derive(Debug, clap::Args)]
struct DecisionArgs {
    /// Names of the certificate signing requests.
    #[arg(value_name = "NAME", required_unless_present = "filename")]
    names: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Output format: yaml, json, name, jsonpath=TEMPLATE, jsonpath-as-json=TEMPLATE or jsonpath-file=FILE [default: one
    /// line per object].
    #[arg(short, long, value_name = "FORMAT", value_parser = ObjectFormat::parse)]
    output: Option<ObjectFormat>,
}

/// A verb's decision.
#[derive(Clone, Copy)]
struct Decision {
    /// The type of the condition that it sets.
    condition: &'static str,
    /// The condition of the opposite decision, which is final.
    opposite: &'static str,
    done: &'static str,
    reason: &'static str,
}

const APPROVE: Decision = Decision {
    condition: "Approved",
    opposite: "Denied",
    done: "approved",
    reason: "CoracleApprove",
};
const DENY: Decision = Decision {
    condition: "Denied",
    opposite: "Approved",
    done: "denied",
    reason: "CoracleDeny",
};

pub async fn run(args: CertificateArgs, client: ClientArgs) -> Outcome {
    let (args, decision) = match args.verb {
        CertificateVerb::Approve(args) => (args, APPROVE),
        CertificateVerb::Deny(args) => (args, DENY),
    };
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let mut words = args.names.clone();
    if !words.is_empty() {
        words.insert(0, "certificatesigningrequests".to_owned());
    }
    let choose = SelectArgs {
        files: args.files.clone(),
        ..SelectArgs::default()
    };
    let selection = select(&session, &discovery, &words, &choose).await?;
    let deciding = selection.for_each(async |request| {
        let label = request.reference.label();
        let object = decide(&session, request, decision).await?;
        match &args.output {
            Some(format) => format.print(&format.text(&label, &object)?),
            None => println!("{label} {}", decision.done),
        }
        Ok(())
    });
    Ok(deciding.await)
}

async fn decide(
    session: &Session,
    request: &SelectedObject,
    decision: Decision,
) -> Result<Value, anyhow::Error> {
    let mut object = request.object.clone();
    for attempt in 1.. {
        if !add_condition(&mut object, decision)? {
            return Ok(object);
        }
        let approval = Some("approval");
        let sent = request.reference.put(session, approval, &object, &[]);
        match sent.await {
            Err(cause) if cause.is_conflict() && attempt < ATTEMPTS_MAX => {
                object = request.reference.fetch(session, None).await?;
            }
            answer => return Ok(answer?),
        }
    }
    Ok(object)
}

/// Adds the decision's condition; false if the request has it already.
fn add_condition(object: &mut Value, decision: Decision) -> Result<bool, anyhow::Error> {
    let conditions = list(object, "/status/conditions");
    let has = |kind: &str| {
        conditions
            .iter()
            .any(|condition| text(condition, "/type") == kind)
    };
    anyhow::ensure!(
        !has(decision.opposite),
        "certificate signing request {:?} is already {}",
        text(object, "/metadata/name"),
        decision.opposite
    );
    if has(decision.condition) {
        return Ok(false);
    }
    let mut conditions = conditions.to_vec();
    conditions.push(json!({
        "type": decision.condition,
        "status": "True",
        "reason": decision.reason,
        "message": format!("This CSR was {} by coracle certificate.", decision.done),
        "lastUpdateTime": coracle_object::clock::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
    }));
    object.set(["status", "conditions"], conditions);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decisions_are_final() {
        let mut request = json!({"metadata": {"name": "a"}, "status": {}});
        assert!(add_condition(&mut request, APPROVE).unwrap());
        assert_eq!(request["status"]["conditions"][0]["type"], "Approved");
        assert!(!add_condition(&mut request, APPROVE).unwrap());
        let refused = add_condition(&mut request, DENY).unwrap_err().to_string();
        assert_eq!(
            refused,
            "certificate signing request \"a\" is already Approved"
        );
    }
}
