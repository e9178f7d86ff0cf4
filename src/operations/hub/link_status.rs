//! Shows a site's hub and ceiling in its own status.

use crate::{Agent, LinkState};
use coracle_diagnosis::cluster::HubLink;
use coracle_diagnosis::health::Source;

impl Source for Agent {
    fn hub_link(&self) -> Option<HubLink> {
        let addresses = self.addresses();
        (!addresses.is_empty()).then(|| HubLink {
            addresses,
            state: describe(&self.state().borrow()),
            access: self.access().to_string(),
        })
    }
}

fn describe(state: &LinkState) -> String {
    match state {
        LinkState::Idle => "connecting".to_owned(),
        LinkState::Standby => "another server has the link".to_owned(),
        LinkState::Pending { name } => format!("waiting for approval as {name}"),
        LinkState::Approved { name } => format!("connected as {name}"),
        LinkState::Cloned { name } => format!("one of several clusters that connect as {name}"),
        LinkState::Refused(refusal) => format!("refused: {refusal}"),
        LinkState::Unreachable(cause) => format!("not connected: {cause}"),
    }
}
