//! The screen's content, and the effect of each key. Pure: the result of a key is a [`Command`] for the caller.

use super::list::List;
use super::text_view::TextView;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

/// Longest text that can be typed.
const INPUT_CHARS_MAX: usize = 200;
/// Lists to go back to.
const HISTORY_MAX: usize = 50;
/// Workloads that `s` scales and `r` restarts.
const SCALED: [&str; 3] = ["Deployment", "StatefulSet", "ReplicaSet"];
const RESTARTED: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];

/// Which objects a list has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// As a user types it: `po`, `deployments.apps`.
    pub resource: String,
    /// `None`: all namespaces.
    pub namespace: Option<String>,
    pub labels: Option<String>,
    pub fields: Option<String>,
    /// The object whose pods these are, for the title.
    pub of: Option<String>,
}

/// An action for the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Quit,
    List(Request),
    /// List the pods of a workload or Service: its kind and name, and its namespace.
    Pods(String, Option<String>),
    /// Show what a verb of `coracle` prints, also while it goes on.
    Show(Vec<String>),
    /// Give the terminal to a verb.
    Enter(Vec<String>),
    /// Run a verb, and show its last line.
    Run(Vec<String>),
}

#[derive(Debug)]
pub enum Mode {
    List,
    Text(TextView),
    /// Something is being typed.
    Input(Input, String),
    /// A question, and what follows a yes.
    Question(String, Command),
    Help,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    Resource,
    Filter,
    /// The verb before the number of replicas.
    Replicas(Vec<String>),
}

#[derive(Debug)]
pub struct App {
    pub request: Request,
    pub list: List,
    pub mode: Mode,
    /// The result of the last action, or an error.
    pub notice: String,
    /// The cluster's state and load.
    pub header: String,
    history: Vec<Request>,
}

impl App {
    pub fn new(request: Request) -> App {
        App {
            request,
            list: List::default(),
            mode: Mode::List,
            notice: String::new(),
            header: String::new(),
            history: Vec::new(),
        }
    }

    /// Changes to another list. The present one can be gone back to.
    pub fn open(&mut self, request: Request) {
        if request != self.request {
            self.history
                .push(std::mem::replace(&mut self.request, request));
            let extra = self.history.len().saturating_sub(HISTORY_MAX);
            self.history.drain(..extra);
        }
        self.list = List::default();
        self.mode = Mode::List;
    }

    pub fn key(&mut self, key: KeyEvent) -> Option<Command> {
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        if control && key.code == KeyCode::Char('c') {
            return Some(Command::Quit);
        }
        self.notice.clear();
        match std::mem::replace(&mut self.mode, Mode::List) {
            Mode::List if control && key.code == KeyCode::Char('d') => self.ask_to_delete(),
            Mode::List => self.list_key(key.code),
            Mode::Text(mut text) => {
                if !matches!(key.code, KeyCode::Esc | KeyCode::Char('q')) {
                    text.key(key.code);
                    self.mode = Mode::Text(text);
                }
                None
            }
            Mode::Input(input, typed) => self.input_key(input, typed, key.code),
            Mode::Question(_, command) => (key.code == KeyCode::Char('y')).then_some(command),
            Mode::Help => None,
        }
    }

    fn list_key(&mut self, code: KeyCode) -> Option<Command> {
        match code {
            KeyCode::Char(':') => self.mode = Mode::Input(Input::Resource, String::new()),
            KeyCode::Char('/') => {
                self.mode = Mode::Input(Input::Filter, std::mem::take(&mut self.list.filter));
            }
            KeyCode::Char('?') => self.mode = Mode::Help,
            KeyCode::Char('q') => return Some(Command::Quit),
            KeyCode::Char('0') => {
                let all = Request {
                    namespace: None,
                    ..self.request.clone()
                };
                return Some(Command::List(all));
            }
            KeyCode::Esc => return self.back(),
            KeyCode::Enter => return self.enter(),
            KeyCode::Char(letter) => {
                let command = self.action(letter);
                if command.is_none() {
                    self.list.key(code);
                }
                return command;
            }
            _ => self.list.key(code),
        }
        None
    }

    fn back(&mut self) -> Option<Command> {
        if !self.list.filter.is_empty() {
            self.list.filter.clear();
            return None;
        }
        let before = self.history.pop()?;
        // So that it is not noted again.
        self.request.clone_from(&before);
        Some(Command::List(before))
    }

    /// The selected object in a command line: `pod/web`, with its namespace.
    fn target(&self) -> Option<Vec<String>> {
        let (namespace, name) = self.list.selected()?;
        let mut words = vec![format!("{}/{name}", self.list.label)];
        if !namespace.is_empty() {
            words.extend(["-n".to_owned(), namespace.to_owned()]);
        }
        Some(words)
    }

    fn verb(&self, verb: &[&str]) -> Option<Vec<String>> {
        let verb = verb.iter().map(|word| (*word).to_owned());
        Some(verb.chain(self.target()?).collect())
    }

    fn ask_to_delete(&mut self) -> Option<Command> {
        let command = self.verb(&["delete", "--wait=false"])?;
        let question = format!("Delete {}?", self.target()?.join(" "));
        self.mode = Mode::Question(question, Command::Run(command));
        None
    }

    /// Opens what is most useful: pods of workloads, logs of pods, and a description of others.
    fn enter(&mut self) -> Option<Command> {
        let (namespace, name) = self.list.selected()?;
        let pods = |namespace: Option<&str>| Request {
            resource: "pods".to_owned(),
            namespace: namespace.map(str::to_owned),
            ..Request::default()
        };
        Some(match self.list.kind.as_str() {
            "Pod" => return self.action('l'),
            "Namespace" => Command::List(pods(Some(name))),
            "Node" => Command::List(Request {
                fields: Some(format!("spec.nodeName={name}")),
                of: Some(name.to_owned()),
                ..pods(None)
            }),
            "Deployment"
            | "ReplicaSet"
            | "StatefulSet"
            | "DaemonSet"
            | "Job"
            | "Service"
            | "ReplicationController" => {
                let namespace =
                    Some(namespace.to_owned()).filter(|namespace| !namespace.is_empty());
                Command::Pods(format!("{}/{name}", self.list.label), namespace)
            }
            _ => Command::Show(self.verb(&["describe"])?),
        })
    }

    fn action(&mut self, letter: char) -> Option<Command> {
        let kind = self.list.kind.clone();
        let is = |kinds: &[&str]| kinds.contains(&kind.as_str());
        match letter {
            'd' => self.verb(&["describe"]).map(Command::Show),
            'y' => self.verb(&["get", "-o=yaml"]).map(Command::Show),
            'w' => self.verb(&["why"]).map(Command::Show),
            'e' => self.verb(&["edit"]).map(Command::Enter),
            'l' if is(&["Pod"]) || is(&RESTARTED) || is(&["Job"]) => {
                let logs = ["logs", "--follow", "--tail=1000", "--all-containers"];
                self.verb(&logs).map(Command::Show)
            }
            'p' if is(&["Pod"]) => self.verb(&["logs", "--previous"]).map(Command::Show),
            's' if is(&["Pod"]) => self.verb(&["exec", "-it"]).map(|mut words| {
                words.extend(["--", "sh"].map(str::to_owned));
                Command::Enter(words)
            }),
            's' if is(&SCALED) => {
                let words = self.verb(&["scale"])?;
                self.mode = Mode::Input(Input::Replicas(words), String::new());
                None
            }
            'r' if is(&RESTARTED) => self.verb(&["rollout", "restart"]).map(Command::Run),
            'c' if is(&["Node"]) => self.node("cordon"),
            'u' if is(&["Node"]) => self.node("uncordon"),
            _ => None,
        }
    }

    fn node(&self, verb: &str) -> Option<Command> {
        let (_, name) = self.list.selected()?;
        Some(Command::Run(vec![verb.to_owned(), name.to_owned()]))
    }

    fn input_key(&mut self, input: Input, mut typed: String, code: KeyCode) -> Option<Command> {
        match code {
            KeyCode::Esc => return None,
            KeyCode::Enter => return self.submit(input, typed.trim()),
            KeyCode::Backspace => drop(typed.pop()),
            KeyCode::Char(letter) if typed.chars().count() < INPUT_CHARS_MAX => typed.push(letter),
            _ => {}
        }
        if input == Input::Filter {
            self.list.filter.clone_from(&typed);
        }
        self.mode = Mode::Input(input, typed);
        None
    }

    fn submit(&mut self, input: Input, typed: &str) -> Option<Command> {
        match input {
            Input::Filter => {
                typed.clone_into(&mut self.list.filter);
                None
            }
            Input::Replicas(mut words) => {
                words.push(format!("--replicas={typed}"));
                Some(Command::Run(words))
            }
            Input::Resource => {
                let mut words = typed.split_whitespace();
                let resource = words.next()?;
                match resource {
                    "q" | "quit" => return Some(Command::Quit),
                    "status" => return Some(Command::Show(vec!["status".to_owned()])),
                    _ => {}
                }
                let namespace = match words.next() {
                    Some("all") => None,
                    Some(namespace) => Some(namespace.to_owned()),
                    None => self.request.namespace.clone(),
                };
                Some(Command::List(Request {
                    resource: resource.to_owned(),
                    namespace,
                    ..Request::default()
                }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_kubectl::print::table::{Row, Table};
    use serde_json::json;

    fn app(kind: &str) -> App {
        let mut app = App::new(Request {
            resource: "x".to_owned(),
            ..Request::default()
        });
        app.list.set_kind(kind, &kind.to_lowercase());
        let row = |name: &str| Row {
            cells: vec![json!(name)],
            object: json!({"metadata": {"name": name, "namespace": "shop"}}),
        };
        let table = Table {
            rows: vec![row("api"), row("web")],
            ..Table::default()
        };
        app.list.replace(table);
        app
    }

    fn press(app: &mut App, keys: &str) -> Option<Command> {
        let mut last = None;
        for letter in keys.chars() {
            let code = match letter {
                '\n' => KeyCode::Enter,
                '\u{1b}' => KeyCode::Esc,
                letter => KeyCode::Char(letter),
            };
            last = app.key(KeyEvent::new(code, KeyModifiers::NONE));
        }
        last
    }

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn keys_do_what_k9s_users_expect() {
        for (kind, keys, expected) in [
            (
                "Pod",
                "jd",
                Command::Show(words("describe pod/web -n shop")),
            ),
            (
                "Pod",
                "s",
                Command::Enter(words("exec -it pod/api -n shop -- sh")),
            ),
            (
                "Deployment",
                "s3\n",
                Command::Run(words("scale deployment/api -n shop --replicas=3")),
            ),
            (
                "Deployment",
                "r",
                Command::Run(words("rollout restart deployment/api -n shop")),
            ),
            (
                "Deployment",
                "\n",
                Command::Pods("deployment/api".to_owned(), Some("shop".to_owned())),
            ),
            (
                "ConfigMap",
                "/we\ny",
                Command::Show(words("get -o=yaml configmap/web -n shop")),
            ),
            ("Pod", ":q\n", Command::Quit),
        ] {
            assert_eq!(press(&mut app(kind), keys), Some(expected), "{kind} {keys}");
        }
        // Nothing is deleted without a yes.
        let mut app = app("Pod");
        let delete = KeyEvent::new(KeyCode::Char('d'), KeyModifiers::CONTROL);
        assert_eq!(app.key(delete), None);
        assert_eq!(press(&mut app, "n"), None);
        app.key(delete);
        assert_eq!(
            press(&mut app, "y"),
            Some(Command::Run(words("delete --wait=false pod/api -n shop")))
        );
    }

    #[test]
    fn escape_leads_back() {
        let mut app = app("Deployment");
        let first = app.request.clone();
        let Some(Command::List(second)) = press(&mut app, ":po shop\n") else {
            panic!("no list");
        };
        assert_eq!(
            (second.resource.as_str(), second.namespace.as_deref()),
            ("po", Some("shop"))
        );
        app.open(second);
        assert_eq!(press(&mut app, "\u{1b}"), Some(Command::List(first)));
        assert_eq!(press(&mut app, "\u{1b}"), None);
    }
}
