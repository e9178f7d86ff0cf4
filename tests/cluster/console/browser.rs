//! A headless browser, driven by the DevTools protocol over a pipe.
//! <https://chromedevtools.github.io/devtools-protocol/>

use crate::common::background::Background;
use crate::common::network::NetworkNamespace;
use crate::common::seen;
use crate::common::{WAIT_TIMEOUT, eventually, is_root};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, channel};

const PROGRAM: &str = "chromium";
/// The browser reads messages from file descriptor 3 and writes them to 4.
const START: &str = "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1";
const FLAGS: &[&str] = &[
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--ignore-certificate-errors",
    "--remote-debugging-pipe",
];
const PRESS: &str = r"(() => {
    const fits = (one) => {
        const title = one.querySelector('.title')?.innerText;
        return one.offsetParent && !one.disabled && (one.ariaLabel === LABEL || one.innerText.trim() === LABEL || title?.startsWith(LABEL));
    };
    const found = [...document.querySelectorAll('button, a')].filter(fits).at(-1);
    found?.click();
    return Boolean(found);
})()";

pub struct Browser {
    _process: Background,
    _profile: tempfile::TempDir,
    input: RefCell<ChildStdin>,
    messages: Receiver<Value>,
    requests: Cell<u64>,
    /// The tab.
    session: String,
    /// Errors of scripts that nobody caught.
    exceptions: RefCell<Vec<String>>,
}

impl Browser {
    /// Starts a browser in a network namespace where nothing else changes: it aborts all requests whenever an interface
    /// comes or goes.
    pub fn start(place: &NetworkNamespace) -> Browser {
        // A link-local address would appear after a second or two, and the browser would abort its requests then.
        let without_ipv6 = ["-ew", "net.ipv6.conf.eth0.disable_ipv6=1"];
        crate::common::run(place.command("sysctl").args(without_ipv6)).must();

        let profile = tempfile::tempdir().unwrap();
        let mut command = place.command("sh");
        command.args(["-c", START, PROGRAM]).args(FLAGS);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if is_root() {
            // It does not start as root otherwise.
            command.arg("--no-sandbox");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            let all = output.split(0).map_while(Result::ok);
            let mut parsed = all.map_while(|text| serde_json::from_slice(&text).ok());
            parsed.all(|message: Value| sender.send(message).is_ok())
        });
        let mut browser = Browser {
            input: RefCell::new(child.stdin.take().unwrap()),
            _process: Background(child),
            _profile: profile,
            messages,
            requests: Cell::new(0),
            session: String::new(),
            exceptions: RefCell::default(),
        };
        let tab = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let tab = json!({"targetId": tab["targetId"], "flatten": true});
        let attached = browser.call("Target.attachToTarget", tab);
        let session = attached["sessionId"].as_str().unwrap();
        session.clone_into(&mut browser.session);
        browser.call("Runtime.enable", json!({}));
        browser
    }

    /// The result of a command; null if it failed, as while the page changes.
    pub fn call(&self, method: &str, parameters: Value) -> Value {
        let id = self.requests.get() + 1;
        self.requests.set(id);
        let mut request = json!({"id": id, "method": method, "params": parameters});
        if !self.session.is_empty() {
            request["sessionId"] = self.session.as_str().into();
        }
        let text = format!("{request}\0");
        self.input.borrow_mut().write_all(text.as_bytes()).unwrap();
        loop {
            let mut message = self.messages.recv_timeout(WAIT_TIMEOUT).unwrap();
            if message["method"] == "Runtime.exceptionThrown" {
                let exception = message["params"]["exceptionDetails"].to_string();
                self.exceptions.borrow_mut().push(exception);
            }
            if message["id"] == id {
                return message["result"].take();
            }
        }
    }

    pub fn resize(&self, width: u32, height: u32) {
        let is_phone = width < 600;
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": is_phone});
        self.call("Emulation.setDeviceMetricsOverride", size);
        let touch = json!({"enabled": is_phone});
        self.call("Emulation.setTouchEmulationEnabled", touch);
    }

    /// Opens an address as if it were typed: also the same page with another fragment is loaded anew.
    pub fn open(&self, url: &str) {
        self.call("Page.navigate", json!({"url": "about:blank"}));
        self.call("Page.navigate", json!({"url": url}));
    }

    /// The value of a JavaScript expression.
    pub fn evaluate(&self, expression: &str) -> Value {
        let request =
            json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        self.call("Runtime.evaluate", request)["result"]["value"].take()
    }

    /// Waits until the page shows `text`.
    #[track_caller]
    pub fn see(&self, text: &str) {
        let script = format!("document.body?.innerText.includes({})", json!(text));
        let found = eventually(|| seen(self.evaluate(&script)) == true);
        assert!(found, "the page does not show {text:?}: {}", self.text());
    }

    pub fn text(&self) -> String {
        let text = self.evaluate("location.href + '\\n' + document.body?.innerText");
        let exceptions = self.exceptions.borrow().join("\n");
        format!("{}\n{exceptions}", text.as_str().unwrap_or_default())
    }

    /// Waits for a visible button or link with this text or label, or for a row whose title begins with it, and presses
    /// the last one of them.
    #[track_caller]
    pub fn press(&self, label: &str) {
        let script = PRESS.replace("LABEL", &json!(label).to_string());
        let pressed = eventually(|| seen(self.evaluate(&script)) == true);
        assert!(pressed, "there is no {label:?}: {}", self.text());
    }

    /// Saves the window for the manual, if `CONSOLE_PICTURES` names a directory.
    pub fn save_picture(&self, name: &str) {
        use base64::Engine;
        let Some(directory) = std::env::var_os("CONSOLE_PICTURES") else {
            return;
        };
        let picture = self.call(
            "Page.captureScreenshot",
            json!({"format": "webp", "quality": 80}),
        );
        let bytes =
            base64::engine::general_purpose::STANDARD.decode(picture["data"].as_str().unwrap());
        std::fs::write(
            std::path::Path::new(&directory).join(format!("console-wide-{name}.webp")),
            bytes.unwrap(),
        )
        .unwrap();
    }

    pub fn download_to(&self, directory: &std::path::Path) {
        self.call(
            "Browser.setDownloadBehavior",
            json!({"behavior": "allow", "downloadPath": directory}),
        );
    }

    /// Types into the element that has the focus.
    pub fn enter(&self, text: &str) {
        self.call("Input.insertText", json!({"text": text}));
    }

    #[track_caller]
    pub fn assert_without_exceptions(&self) {
        let exceptions = self.exceptions.borrow();
        assert!(exceptions.is_empty(), "{exceptions:#?}");
    }
}
