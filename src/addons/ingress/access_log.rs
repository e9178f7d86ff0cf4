//! The access log, in nginx's combined format. Its files are in the run directory, which is in memory, so that visitors
//! do not wear an SD card. Requests never wait for it.

use crate::client::Client;
use crate::metrics::CLIENT_CLOSED;
use coracle_host::RotatingFile;
use coracle_ingress_rules::route::Route;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use http::{HeaderValue, Request, StatusCode, header};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, CONTROLS, PercentEncode, percent_encode};
use std::borrow::Cow;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

pub const FILE_NAME: &str = "ingress-access.log";
/// Size of each of the two files.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Further lines are dropped, and counted in the log.
const PENDING_BYTES_MAX: usize = 256 * 1024;
const FIELD_BYTES_MAX: usize = 1024;
/// The lines of this time share one write.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A client must not be able to end a field or a line.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'"').add(b'\\');

const WRITING: Duty = Duty {
    code: HostCode::DutyOverdue,
    subject: Cow::Borrowed("access-log"),
    task: Cow::Borrowed("write the access log of the ingress"),
    remedy: "free space in its run directory, or delete that file",
    is_urgent: false,
    timeout: Duration::from_mins(5),
    retry_time: Duration::ZERO,
};

/// The parts of a line that describe the request as the client sent it.
pub struct RequestFields {
    before_status: String,
    after_size: String,
}

impl RequestFields {
    pub fn new<B>(request: &Request<B>, client: &Client, route: &Route) -> RequestFields {
        let target = request
            .uri()
            .path_and_query()
            .map_or("/", |target| target.as_str());
        let [referer, agent] = [header::REFERER, header::USER_AGENT].map(|name| {
            field(
                request
                    .headers()
                    .get(name)
                    .map_or(b"-".as_slice(), HeaderValue::as_bytes),
            )
        });

        RequestFields {
            before_status: format!(
                "{} - - [{}] \"{} {} {:?}\"",
                client.address,
                coracle_object::clock::now().strftime("%d/%b/%Y:%H:%M:%S +0000"),
                field(request.method().as_str().as_bytes()),
                field(target.as_bytes()),
                request.version(),
            ),
            after_size: format!(
                "\"{referer}\" \"{agent}\" {} {}/{}",
                field(client.host.as_str().as_bytes()),
                route.namespace,
                route.owner,
            ),
        }
    }
}

fn field(bytes: &[u8]) -> PercentEncode<'_> {
    percent_encode(bytes.get(..FIELD_BYTES_MAX).unwrap_or(bytes), ESCAPED)
}

#[derive(Default)]
struct Pending {
    lines: String,
    dropped: u64,
}

#[derive(Default)]
pub struct AccessLog {
    pending: Mutex<Pending>,
    has_lines: Notify,
}

impl AccessLog {
    /// `status` is `None` if the client left before the response began.
    pub fn add(
        &self,
        request: &RequestFields,
        status: Option<StatusCode>,
        bytes: u64,
        duration: Duration,
    ) {
        let RequestFields {
            before_status,
            after_size,
        } = request;
        let status = status.map_or(CLIENT_CLOSED, u16::from);
        let seconds = duration.as_secs_f64();

        let mut pending = self.pending.lock();
        if pending.lines.len() >= PENDING_BYTES_MAX {
            pending.dropped += 1;
            return;
        }
        let _ = writeln!(
            pending.lines,
            "{before_status} {status} {bytes} {after_size} {seconds:.3}"
        );
        self.has_lines.notify_one();
    }

    /// Waits for lines, and takes them.
    pub async fn take_lines(&self) -> String {
        self.has_lines.notified().await;
        let Pending { mut lines, dropped } = std::mem::take(&mut *self.pending.lock());
        if dropped > 0 {
            let _ = writeln!(lines, "# {dropped} requests came too fast for this log");
        }
        lines
    }

    /// Never returns. The file is opened for each write, so that users may delete it.
    pub async fn write_to(&self, path: &Path) {
        loop {
            let lines: Arc<str> = self.take_lines().await.into();
            WRITING.begin();
            while let Err(error) = append(path.to_owned(), lines.clone()).await {
                WRITING.failed(&format_args!("{}: {error}", path.display()));
                tokio::time::sleep(RETRY_DELAY).await;
            }

            WRITING.succeeded();
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
}

async fn append(path: PathBuf, lines: Arc<str>) -> std::io::Result<()> {
    coracle_containment::spawn_blocking(move || {
        RotatingFile::open(path, FILE_BYTES_MAX)?.append(&lines)
    })
    .await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_node_health::host_problems::report;

    #[tokio::test(start_paused = true)]
    async fn a_failed_write_is_reported_until_its_lines_are_written() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join(FILE_NAME);
        std::fs::create_dir(&path).unwrap();
        let log = AccessLog::default();
        let request = RequestFields {
            before_status: "a".into(),
            after_size: "b".into(),
        };
        log.add(&request, Some(StatusCode::OK), 1, Duration::ZERO);

        // The paused clock stands still during a write.
        let mut writing = std::pin::pin!(log.write_to(&path));
        let mut is_reported = async || {
            tokio::time::timeout(RETRY_DELAY * 5 / 4, &mut writing)
                .await
                .unwrap_err();
            report().contains_key("DutyOverdue/access-log")
        };
        assert!(is_reported().await);

        std::fs::remove_dir(&path).unwrap();
        assert!(!is_reported().await);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "a 200 1 b 0.000\n");
    }
}
