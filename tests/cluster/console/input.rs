//! Window sizes, and the input that a click or a text cannot give.

use super::Browser;
use crate::common::{eventually, seen};
use serde_json::json;
use std::path::Path;

pub const PHONE: (u32, u32) = (390, 844);
pub const DESK: (u32, u32) = (1280, 800);

/// More than any page of these tests has links and buttons.
const TAB_STOPS_MAX: usize = 60;

impl Browser {
    /// Runs `check` at a phone's size, and then in a wide window.
    pub fn at_both_sizes(&self, mut check: impl FnMut()) {
        for (width, height) in [PHONE, DESK] {
            self.resize(width, height);
            check();
        }
    }

    pub fn sign_in(&self, link: &str) {
        self.open(link);
        self.expect("document.querySelector('nav')");
    }

    pub fn go(&self, page: &str) {
        self.evaluate(&format!("location.hash = {}", json!(format!("#/{page}"))));
    }

    /// Waits until a JavaScript expression is true.
    #[track_caller]
    pub fn expect(&self, condition: &str) {
        let holds = eventually(|| seen(self.evaluate(&format!("Boolean({condition})"))) == true);
        assert!(holds, "{condition}: {}", self.text());
    }

    /// Waits until the row, card or heading that begins with `name` has this mark.
    #[track_caller]
    pub fn see_mark(&self, name: &str, state: &str) {
        self.expect(&format!(
            "[...document.querySelectorAll('main .icon.{state}')].some((icon) => icon.parentElement.innerText.trim().startsWith({}))",
            json!(name)
        ));
    }

    #[track_caller]
    pub fn assert_lacks(&self, text: &str) {
        let shown = self.text();
        assert!(!shown.contains(text), "the page shows {text:?}: {shown}");
    }

    /// Presses and releases Tab, Enter or Escape.
    pub fn key(&self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            "Escape" => (27, ""),
            other => panic!("unknown key {other}"),
        };
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text});
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Presses Tab until the focus is visibly on a control whose label begins with `label`, and then Enter.
    #[track_caller]
    pub fn press_by_keys(&self, label: &str) {
        let fits = format!(
            "(one) => one.matches('a, button, summary') && (one.ariaLabel ?? one.innerText.trim()).startsWith({})",
            json!(label)
        );
        self.expect(&format!(
            "[...document.querySelectorAll('body *')].some({fits})"
        ));

        let has_focus = format!(
            "({fits})(document.activeElement) && getComputedStyle(document.activeElement).outlineStyle !== 'none'"
        );
        let is_reached = (0..TAB_STOPS_MAX).any(|_| {
            self.key("Tab");
            self.evaluate(&has_focus) == true
        });
        assert!(is_reached, "Tab does not reach {label:?}: {}", self.text());
        self.key("Enter");
    }

    pub fn upload(&self, file: &Path) {
        self.expect("document.querySelector('input[type=file]')");
        let find = json!({"expression": "document.querySelector('input[type=file]')"});
        let field = self.call("Runtime.evaluate", find)["result"]["objectId"].take();
        self.call(
            "DOM.setFileInputFiles",
            json!({"objectId": field, "files": [file]}),
        );
    }
}
