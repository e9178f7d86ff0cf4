//! `coracle ui`: the cluster in a terminal, with lists that stay current.
//!
//! `app` decides what keys do and `draw` draws it; both are pure. `feed` watches the listed objects. Everything else is
//! done by other verbs of this program.

mod app;
mod draw;
mod feed;
mod header;
mod list;
mod program;
mod text_view;

use app::{App, Command, Mode, Request};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::discovery::Discovery;
use coracle_kubectl::remote::pod_selector;
use feed::Event;
use program::{Programs, Running};
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, KeyEventKind};
use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use text_view::TextView;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

#[derive(Debug, clap::Args)]
pub struct UiArgs {
    /// The first resource to list.
    #[arg(value_name = "RESOURCE", default_value = "pods")]
    resource: String,
}

/// Longest time until a change is on the screen.
const TICK: Duration = Duration::from_millis(200);
/// Changes and lines that are taken at once, so that a flood does not block the keys.
const BATCH: usize = 2_000;
/// Changes that wait for the screen.
const EVENTS_WAITING: usize = 1_000;

pub fn run(args: UiArgs, client: ClientArgs) -> Outcome {
    anyhow::ensure!(
        std::io::stdin().is_terminal() && std::io::stdout().is_terminal(),
        "`coracle ui` needs a terminal; `coracle status` and `coracle get` print to files"
    );
    // The screen's thread blocks on keys.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let session = Arc::new(client.connect()?);
    let discovery = runtime.block_on(Discovery::load(&session.client))?;
    let first = Request {
        resource: args.resource,
        namespace: client.namespace.clone(),
        ..Request::default()
    };
    let (sender, headers) = sync_channel(1);
    runtime.spawn(header::run(session.client.clone(), sender));
    let mut screen = Screen {
        headers,
        app: App::new(first.clone()),
        programs: Programs::new(&client),
        runtime,
        session,
        discovery,
        feed: None,
        running: None,
    };
    screen.list(first)?;
    let mut terminal = ratatui::init();
    let outcome = screen.run(&mut terminal);
    ratatui::restore();
    outcome.map(|()| ExitCode::SUCCESS)
}

struct Screen {
    headers: Receiver<String>,
    app: App,
    programs: Programs,
    runtime: Runtime,
    session: Arc<Session>,
    discovery: Discovery,
    feed: Option<(JoinHandle<()>, Receiver<Event>)>,
    /// The verb whose text is shown.
    running: Option<Running>,
}

impl Screen {
    fn run(&mut self, terminal: &mut DefaultTerminal) -> Result<(), anyhow::Error> {
        loop {
            let now = jiff::Timestamp::now().as_second();
            terminal.draw(|frame| draw::draw(frame, &mut self.app, now))?;
            if event::poll(TICK)?
                && let event::Event::Key(key) = event::read()?
                && key.kind == KeyEventKind::Press
                && let Some(command) = self.app.key(key)
            {
                if command == Command::Quit {
                    return Ok(());
                }
                if let Err(error) = self.execute(command, terminal) {
                    self.app.notice = format!("{error:#}");
                }
            }
            if !matches!(self.app.mode, Mode::Text(_)) {
                self.running = None;
            }
            self.receive();
        }
    }

    fn execute(
        &mut self,
        command: Command,
        terminal: &mut DefaultTerminal,
    ) -> Result<(), anyhow::Error> {
        match command {
            Command::Quit => {}
            Command::List(request) => self.list(request)?,
            Command::Pods(owner, namespace) => {
                let namespace = namespace.unwrap_or_else(|| self.session.namespace.clone());
                let labels =
                    pod_selector(&self.session.client, &self.discovery, &owner, &namespace);
                let labels = self.runtime.block_on(labels)?;
                self.list(Request {
                    resource: "pods".to_owned(),
                    namespace: Some(namespace),
                    labels: Some(labels),
                    of: Some(owner),
                    ..Request::default()
                })?;
            }
            Command::Show(words) => {
                let follows = words.iter().any(|word| word == "--follow");
                self.running = Some(self.programs.start(&words)?);
                self.app.mode = Mode::Text(TextView::new(words.join(" "), follows));
            }
            Command::Run(words) => self.app.notice = self.programs.run(&words)?,
            Command::Enter(words) => {
                ratatui::restore();
                let ended = self.programs.enter(&words);
                *terminal = ratatui::init();
                let ended = ended?;
                if !ended.success() {
                    let verb = words.first().map_or("", String::as_str);
                    self.app.notice = format!("{verb} ended with {ended}");
                }
            }
        }
        Ok(())
    }

    fn list(&mut self, request: Request) -> Result<(), anyhow::Error> {
        let found = self.discovery.expand(&request.resource)?;
        let Some(resource) = found.into_iter().next() else {
            return Ok(());
        };
        if let Some((task, _)) = self.feed.take() {
            task.abort();
        }
        let (sender, events) = sync_channel(EVENTS_WAITING);
        self.app.open(request.clone());
        self.app.list.set_kind(&resource.kind, &resource.label());
        let feed = feed::run(self.session.clone(), resource, request, sender);
        self.feed = Some((self.runtime.spawn(feed), events));
        Ok(())
    }

    /// Takes what has arrived since the last time.
    fn receive(&mut self) {
        if let Ok(header) = self.headers.try_recv() {
            self.app.header = header;
        }
        if let Some((_, events)) = &self.feed {
            for event in events.try_iter().take(BATCH) {
                match event {
                    Event::Listed(table) => self.app.list.replace(table),
                    Event::Changed(table, is_deleted) => self.app.list.update(table, is_deleted),
                    Event::Failed(problem) => self.app.notice = problem,
                }
            }
        }
        if let (Some(running), Mode::Text(text)) = (&self.running, &mut self.app.mode) {
            for line in running.lines.try_iter().take(BATCH) {
                text.push(&line);
            }
        }
    }
}
