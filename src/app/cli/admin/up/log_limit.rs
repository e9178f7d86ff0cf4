//! Limits repeated lines in the node's log, which usually lies on the same SD card as its data.

use coracle_client::lru::Lru;
use coracle_client::token_bucket::{Rate, TokenBucket};
use parking_lot::Mutex;
use std::fmt;
use std::time::{Duration, Instant};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// For lines with the same text.
const EQUAL_LINES: Rate = Rate {
    burst: 20,
    interval: Duration::from_mins(5),
};
/// For the warnings and errors from one place in the code, whose texts may have times or counts.
const SIMILAR_WARNINGS: Rate = Rate {
    burst: 500,
    interval: Duration::from_mins(1),
};
/// Entries of each table. A forgotten line gets a new burst.
const REMEMBERED_MAX: usize = 256;

#[derive(Default)]
struct Callsite {
    warnings: TokenBucket,
    suppressed: u64,
}

#[derive(Default)]
struct Limiter {
    lines: Lru<TokenBucket, REMEMBERED_MAX>,
    callsites: Lru<Callsite, REMEMBERED_MAX>,
}

impl Limiter {
    /// Returns `None` to suppress the line, or else the number of lines from its callsite that were suppressed before it.
    fn admit(&mut self, callsite: &str, level: Level, text: &str, now: Duration) -> Option<u64> {
        let is_rare = self
            .lines
            .update((callsite, text), |bucket| bucket.take(EQUAL_LINES, now));
        self.callsites.update(callsite, |callsite| {
            if is_rare && (level == Level::INFO || callsite.warnings.take(SIMILAR_WARNINGS, now)) {
                return Some(std::mem::take(&mut callsite.suppressed));
            }
            callsite.suppressed += 1;
            None
        })
    }
}

/// The default format with those limits. Debug lines have none.
pub struct LimitedFormat {
    format: Format,
    limiter: Mutex<Limiter>,
    start: Instant,
}

impl Default for LimitedFormat {
    fn default() -> LimitedFormat {
        LimitedFormat {
            format: Format::default(),
            limiter: Mutex::default(),
            start: Instant::now(),
        }
    }
}

impl<S, N> FormatEvent<S, N> for LimitedFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO {
            return self.format.format_event(context, writer, event);
        }

        let mut text = String::new();
        context.format_fields(Writer::new(&mut text), event)?;
        let admitted = self.limiter.lock().admit(
            metadata.name(),
            *metadata.level(),
            &text,
            self.start.elapsed(),
        );
        match admitted {
            None => Ok(()),
            Some(0) => self.format.format_event(context, writer, event),
            Some(suppressed) => {
                text.clear();
                self.format
                    .format_event(context, Writer::new(&mut text), event)?;
                writeln!(
                    writer,
                    "{} similar_lines_suppressed={suppressed}",
                    text.trim_end()
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_of_repeated_lines_is_limited_and_counted() {
        for (level, texts, lines, suppressed) in [
            (Level::INFO, 1, 31, 299),
            (Level::WARN, 3600, 559, 59),
            (Level::INFO, 3600, 3600, 0),
        ] {
            let mut limiter = Limiter::default();
            let admit = |second: u64| {
                limiter.admit(
                    "here",
                    level,
                    &(second % texts).to_string(),
                    Duration::from_secs(second),
                )
            };
            let written: Vec<_> = (0..3600).filter_map(admit).collect();
            assert_eq!((written.len(), written.last()), (lines, Some(&suppressed)));
            assert_eq!(
                limiter.admit("elsewhere", level, "0", Duration::from_hours(1)),
                Some(0)
            );
        }
    }
}
