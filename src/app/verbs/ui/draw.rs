//! Draws the screen.

use super::app::{App, Input, Mode};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Cell, Paragraph, Row, Table};

const HELP: &str = "
  :po            list pods; any resource, then a namespace or `all`
  :status        is the cluster well?
  /              filter            Esc       back
  Enter          open: pods, logs, or a description
  d  describe    y  YAML           w  why is it not well?
  l  logs        p  previous logs  s  shell, or scale
  e  edit        r  restart        Ctrl-D  delete
  c  cordon      u  uncordon       0  all namespaces
  j k g G        move              q  quit
";
/// Words in a cell that mean trouble, and those that mean waiting.
const BAD: [&str; 9] = [
    "error",
    "backoff",
    "failed",
    "notready",
    "unknown",
    "evicted",
    "oomkilled",
    "lost",
    "invalid",
];
const WAITING: [&str; 5] = [
    "pending",
    "creating",
    "terminating",
    "initializing",
    "schedulingdisabled",
];
/// Spaces between columns.
const GAP: u16 = 2;

pub fn draw(frame: &mut Frame<'_>, app: &mut App, now: i64) {
    let [head, body, foot] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Min(1),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    let bar = Style::new().add_modifier(Modifier::REVERSED);
    // On a narrow screen, the title covers the beginning of the header.
    frame.render_widget(Line::from(format!("{} ", app.header)).right_aligned(), head);
    frame.render_widget(Line::from(format!("{}  ", title(app))), head);
    frame.buffer_mut().set_style(head, bar);
    let mut hints = "? help  : list  / filter  q quit".to_owned();
    match &mut app.mode {
        Mode::Text(text) => {
            let (width, height) = (usize::from(body.width), usize::from(body.height));
            let lines = text.visible(width, height).into_iter().map(Line::from);
            frame.render_widget(Paragraph::new(lines.collect::<Vec<_>>()), body);
            "Esc back  g start  G end".clone_into(&mut hints);
        }
        Mode::Help => frame.render_widget(Paragraph::new(HELP), body),
        Mode::List | Mode::Input(..) | Mode::Question(..) => list(frame, app, body, now),
    }
    let foot_text = match &app.mode {
        Mode::Input(Input::Resource, typed) => format!(":{typed}█"),
        Mode::Input(Input::Filter, typed) => format!("/{typed}█"),
        Mode::Input(Input::Replicas(_), typed) => format!("Replicas: {typed}█"),
        Mode::Question(question, _) => format!("{question} (y/n)"),
        _ if !app.notice.is_empty() => app.notice.clone(),
        _ => hints,
    };
    frame.render_widget(Line::from(foot_text), foot);
}

fn title(app: &App) -> String {
    if let Mode::Text(text) = &app.mode {
        return format!(" {}", text.title);
    }
    let (at, count) = app.list.position();
    let of = app.request.of.as_ref().map(|of| format!(" of {of}"));
    let namespace = match &app.request.namespace {
        Some(namespace) => format!(" in {namespace}"),
        None => String::new(),
    };
    let kind = if app.list.kind.is_empty() {
        &app.request.resource
    } else {
        &app.list.kind
    };
    let filter = match app.list.filter.as_str() {
        "" => String::new(),
        filter => format!("  /{filter}"),
    };
    let place = if count == 0 {
        "none".to_owned()
    } else {
        format!("{}/{count}", at + 1)
    };
    let place = if app.list.is_loaded {
        place
    } else {
        "…".to_owned()
    };
    format!(
        " {kind}{}{namespace}  {place}{filter}",
        of.unwrap_or_default()
    )
}

fn list(frame: &mut Frame<'_>, app: &App, area: Rect, now: i64) {
    let height = usize::from(area.height).saturating_sub(1);
    let (at, _) = app.list.position();
    // The selected row is in the middle, except near the ends.
    let (_, count) = app.list.position();
    let first = at
        .saturating_sub(height / 2)
        .min(count.saturating_sub(height));
    let (head, rows) = app.list.cells(first, height, now);
    let width = |column: usize| {
        let cells = rows.iter().chain([&head]).filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths = (0..head.len()).map(|column| Constraint::Length(width(column) as u16));
    let widths: Vec<Constraint> = widths.collect();
    let rows = rows.iter().enumerate().map(|(row, cells)| {
        let is_selected = first + row == at;
        let cells = cells
            .iter()
            .map(|cell| Cell::from(cell.as_str()).style(colour(cell)));
        let style = if is_selected {
            Modifier::REVERSED
        } else {
            Modifier::empty()
        };
        Row::new(cells).style(Style::new().add_modifier(style))
    });
    let head = Row::new(head.iter().map(String::as_str)).style(Modifier::BOLD);
    let table = Table::new(rows, widths).header(head).column_spacing(GAP);
    frame.render_widget(table, area);
}

fn colour(cell: &str) -> Style {
    let text = cell.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    // Names may contain anything.
    match () {
        () if text.len() > 40 || text.contains('-') => Style::new(),
        () if has(&BAD) => Style::new().fg(Color::Red),
        () if has(&WAITING) => Style::new().fg(Color::Yellow),
        () => Style::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::app::Request;
    use coracle_kubectl::print::table::{Column, Row as Object, Table as Answer};
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use serde_json::json;

    #[test]
    fn a_list_fits_on_a_small_screen() {
        let mut app = App::new(Request {
            namespace: Some("shop".to_owned()),
            ..Request::default()
        });
        app.list.set_kind("Pod", "pod");
        let column = |name: &str| Column {
            name: name.to_owned(),
            priority: 0,
        };
        let rows = (0..50).map(|number| Object {
            cells: vec![json!(format!("web{number:02}")), json!("Run\u{1b}[31m")],
            object: json!({"metadata": {"name": format!("web{number:02}"), "namespace": "shop"}}),
        });
        app.list.replace(Answer {
            column_definitions: vec![column("Name"), column("Status")],
            rows: rows.collect(),
            ..Answer::default()
        });
        let mut terminal = Terminal::new(TestBackend::new(34, 5)).unwrap();
        terminal.draw(|frame| draw(frame, &mut app, 0)).unwrap();
        let buffer = terminal.backend().buffer().clone();
        let lines = buffer.content().chunks(34).map(|row| {
            let text: String = row.iter().map(ratatui::buffer::Cell::symbol).collect();
            text.trim_end().to_owned()
        });
        let expected = [
            " Pod in shop  1/50",
            "NAME   STATUS",
            "web00  Run^[[31m",
            "web01  Run^[[31m",
            "? help  : list  / filter  q quit",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }
}
