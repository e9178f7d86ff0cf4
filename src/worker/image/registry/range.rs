//! Range requests that continue a transfer, and their responses (RFC 9110, 14). No I/O.

/// The `Range` header for everything from byte `done` on.
pub fn header(done: u64) -> String {
    format!("bytes={done}-")
}

/// How a response continues a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuation {
    /// It starts at the requested byte.
    AtRequestedByte,
    /// It starts at the beginning: skip this many bytes.
    AtStart { skip: u64 },
    /// It starts elsewhere and cannot be used.
    Unusable,
}

/// Parses status and `Content-Range`. `size` is that of the whole blob, 0 if unknown.
pub fn continuation(
    status: u16,
    content_range: Option<&str>,
    done: u64,
    size: u64,
) -> Continuation {
    match (status, content_range.and_then(parse)) {
        (200, _) => Continuation::AtStart { skip: done },
        (206, Some((first, total)))
            if first == done && (size == 0 || total.is_none_or(|total| total == size)) =>
        {
            Continuation::AtRequestedByte
        }
        _ => Continuation::Unusable,
    }
}

/// First byte and total length of `bytes 5-9/10`.
fn parse(header: &str) -> Option<(u64, Option<u64>)> {
    let (range, total) = header.trim().strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let (first, last): (u64, u64) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    let total = match total.trim() {
        "*" => None,
        total => Some(total.parse().ok()?),
    };
    (first <= last).then_some((first, total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requested_bytes_continue_a_transfer() {
        for (status, header, expected) in [
            (206, Some("bytes 5-9/10"), Continuation::AtRequestedByte),
            (206, Some("bytes 5-9/*"), Continuation::AtRequestedByte),
            (206, Some("bytes 4-9/10"), Continuation::Unusable),
            (206, Some("bytes 5-9/11"), Continuation::Unusable),
            (206, Some("lines 5-9/10"), Continuation::Unusable),
            (206, None, Continuation::Unusable),
            (200, None, Continuation::AtStart { skip: 5 }),
            (416, Some("bytes */10"), Continuation::Unusable),
        ] {
            assert_eq!(
                continuation(status, header, 5, 10),
                expected,
                "{status} {header:?}"
            );
        }
        assert_eq!(header(5), "bytes=5-");
    }
}
