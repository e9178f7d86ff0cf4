//! Spells header names as browsers and other proxies do. Many small servers compare them with their case. Pure.

use http::HeaderName;

/// Appends the name with a capital at the start of each word.
pub fn write_name(name: &HeaderName, output: &mut Vec<u8>) {
    if let Some(spelling) = known(name.as_str()) {
        return output.extend_from_slice(spelling.as_bytes());
    }

    let mut starts_word = true;
    output.extend(name.as_str().bytes().map(|byte| {
        if std::mem::replace(&mut starts_word, byte == b'-') {
            byte.to_ascii_uppercase()
        } else {
            byte
        }
    }));
}

fn known(name: &str) -> Option<&'static str> {
    Some(match name {
        // Nearly every request has these, and a lookup is quicker than spelling them.
        "accept" => "Accept",
        "accept-encoding" => "Accept-Encoding",
        "host" => "Host",
        "user-agent" => "User-Agent",
        "x-forwarded-for" => "X-Forwarded-For",
        "x-forwarded-host" => "X-Forwarded-Host",
        "x-forwarded-port" => "X-Forwarded-Port",
        "x-forwarded-proto" => "X-Forwarded-Proto",
        // These are irregular.
        "content-md5" => "Content-MD5",
        "dnt" => "DNT",
        "last-event-id" => "Last-Event-ID",
        "ocs-apirequest" => "OCS-APIRequest",
        "sec-websocket-extensions" => "Sec-WebSocket-Extensions",
        "sec-websocket-key" => "Sec-WebSocket-Key",
        "sec-websocket-protocol" => "Sec-WebSocket-Protocol",
        "sec-websocket-version" => "Sec-WebSocket-Version",
        "soapaction" => "SOAPAction",
        "x-csrf-token" => "X-CSRF-Token",
        "x-csrftoken" => "X-CSRFToken",
        "x-http-method-override" => "X-HTTP-Method-Override",
        "x-original-uri" => "X-Original-URI",
        "x-original-url" => "X-Original-URL",
        "x-real-ip" => "X-Real-IP",
        "x-request-id" => "X-Request-ID",
        "x-xsrf-token" => "X-XSRF-TOKEN",
        _ => return None,
    })
}
