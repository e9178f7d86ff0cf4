//! Tells dead resolvers from a broken domain. After a pod's question has failed, control questions go to the resolvers
//! until one is answered.

use super::{Forwarder, Key};
use coracle_dns_rules::Upstream;
use coracle_host::back_off::doubled;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use std::borrow::Cow;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

/// The end of a name, the type NS and the class IN.
const NAME_SERVERS: &[u8] = b"\x00\x00\x02\x00\x01";
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(1);

pub const FORWARDING: Duty = Duty {
    code: HostCode::ResolverUnreachable,
    subject: Cow::Borrowed(""),
    task: Cow::Borrowed("resolve names outside the cluster for its pods"),
    remedy: "check its uplink and the resolvers in its resolv.conf; on a site without DNS, start it with `--resolv-conf /dev/null`",
    is_urgent: true,
    timeout: Duration::from_mins(2),
    retry_time: Duration::from_secs(30),
};

pub fn duty_of(upstream: &Upstream) -> Duty {
    let names = match upstream.zone.trim_end_matches('.') {
        "" => "outside the cluster".to_owned(),
        zone => format!("in {zone}"),
    };
    Duty {
        subject: upstream.zone.clone().into(),
        task: format!("resolve names {names} for its pods").into(),
        remedy: "check that this resolver runs, accepts the node's questions and does not send them back to the cluster's DNS, or correct its `forward` in the ConfigMap kube-system/coredns-custom",
        ..FORWARDING
    }
}

/// A question for the name servers of a zone.
fn control_question(zone: &str) -> Key {
    let mut question = Vec::new();
    for label in zone.split('.').filter(|label| !label.is_empty()) {
        question.push(label.len() as u8);
        question.extend(label.bytes());
    }
    question.extend(NAME_SERVERS);

    Key {
        question: question.into(),
        dnssec: false,
        checking_disabled: false,
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Works,
    /// There is no resolver, or it has never worked and the site has no uplink.
    Offline,
    /// With the resolvers' addresses.
    Dead(Vec<String>),
}

impl Forwarder {
    /// Never returns, and sends nothing while pods get their answers.
    pub async fn watch_outages(&self) {
        loop {
            self.failure.notified().await;
            let mut pause = PAUSE_MIN;
            loop {
                let verdict = self.ask_control_questions().await;
                match &verdict {
                    Verdict::Works => self.duty.succeeded(),
                    Verdict::Offline => self.duty.retire(),
                    Verdict::Dead(servers) => self.duty.failed(&format_args!(
                        "no usable answer from {}",
                        servers.join(", ")
                    )),
                }

                tokio::time::sleep(pause).await;
                pause = doubled(pause, PAUSE_MAX);
                if !matches!(verdict, Verdict::Dead(_)) {
                    break;
                }
            }
        }
    }

    /// Ends this forwarder's duty, or lets its successor go on checking the same resolvers.
    pub(crate) fn hand_over(&self, successor: Option<&Forwarder>) {
        let Some(successor) = successor else {
            return self.duty.retire();
        };

        let previous = self.inner();
        let mut next = successor.inner();
        next.last_answered.clone_from(&previous.last_answered);
        next.last_failed.clone_from(&previous.last_failed);
        if next.last_failed.is_some() {
            successor.failure.notify_one();
        }
    }

    pub(super) async fn ask_control_questions(&self) -> Verdict {
        let servers = self.inner().resolvers.current(Instant::now());
        // Some resolvers only serve certain zones.
        let last_answered = self.inner().last_answered.clone();
        let last_failed = self.inner().last_failed.clone();
        let sample = last_answered
            .as_ref()
            .or(last_failed.as_ref().filter(|_| self.zone.is_some()));
        let apex = control_question(self.zone.as_deref().unwrap_or_default());

        let mut is_expected = last_answered.is_some() || self.zone.is_some();
        for server in &servers {
            for key in [sample.unwrap_or(&apex), &apex] {
                match self.query_one(*server, key).await {
                    Ok(answer) if answer.is_conclusive() || answer.is_truncated() => {
                        return Verdict::Works;
                    }
                    // A router without an uplink refuses.
                    Ok(answer) => is_expected |= !answer.is_refused(),
                    Err(error) => is_expected |= error.kind() != ErrorKind::NetworkUnreachable,
                }
            }
        }

        if servers.is_empty() || !is_expected {
            return Verdict::Offline;
        }
        Verdict::Dead(
            servers
                .iter()
                .map(|server| {
                    if self.zone.is_some() {
                        server.to_string()
                    } else {
                        server.ip().to_string()
                    }
                })
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::Resolvers;
    use tokio::net::UdpSocket;

    #[tokio::test]
    async fn only_a_resolver_that_fails_control_questions_is_dead() {
        let dead = || Verdict::Dead(vec!["127.0.0.1".to_owned()]);
        for (code, has_worked, expected) in [
            (0, false, Verdict::Works),
            (3, false, Verdict::Works),
            (2, false, dead()),
            (5, false, Verdict::Offline),
            (5, true, dead()),
        ] {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let forwarder = Forwarder::new(Resolvers::fixed(vec![socket.local_addr().unwrap()]), 0);
            forwarder.inner().last_answered = has_worked.then(|| Key {
                question: b"\x01a\x00\x00\x01\x00\x01"[..].into(),
                dnssec: false,
                checking_disabled: false,
            });
            tokio::spawn(async move {
                let mut packet = [0; 512];
                while let Ok((length, from)) = socket.recv_from(&mut packet).await {
                    packet[2..4].copy_from_slice(&[0x81, code]);
                    socket.send_to(&packet[..length], from).await.unwrap();
                }
            });
            assert_eq!(forwarder.ask_control_questions().await, expected, "{code}");
        }

        let alone = Forwarder::new(Resolvers::fixed(Vec::new()), 0);
        assert_eq!(alone.ask_control_questions().await, Verdict::Offline);
    }
}
