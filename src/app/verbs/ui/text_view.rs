//! Text that a verb prints, with scrolling. Pure.

use coracle_kubectl::print::escape::escape;
use ratatui::crossterm::event::KeyCode;
use std::collections::VecDeque;

/// Lines that are kept; a log may flood.
const LINES_MAX: usize = 5_000;
const LINE_CHARS_MAX: usize = 2_000;
const PAGE: usize = 10;

#[derive(Debug, Default)]
pub struct TextView {
    pub title: String,
    lines: VecDeque<String>,
    /// Screen lines between the end of the text and the lower edge.
    above_end: usize,
    /// Shown from the beginning, until the end is asked for.
    from_start: bool,
    /// Screen lines below the beginning, if `from_start`.
    below_start: usize,
}

impl TextView {
    /// `follows`: show the newest lines.
    pub fn new(title: String, follows: bool) -> TextView {
        TextView {
            title,
            from_start: !follows,
            ..TextView::default()
        }
    }

    pub fn push(&mut self, line: &str) {
        let line = escape(line).replace('\t', "    ");
        self.lines
            .push_back(line.chars().take(LINE_CHARS_MAX).collect());
        if self.lines.len() > LINES_MAX {
            self.lines.pop_front();
        }
    }

    pub fn key(&mut self, code: KeyCode) {
        let by: isize = match code {
            KeyCode::Down | KeyCode::Char('j') => 1,
            KeyCode::Up | KeyCode::Char('k') => -1,
            KeyCode::PageDown | KeyCode::Char(' ') => PAGE as isize,
            KeyCode::PageUp => -(PAGE as isize),
            KeyCode::Home | KeyCode::Char('g') => {
                (self.from_start, self.below_start) = (true, 0);
                return;
            }
            KeyCode::End | KeyCode::Char('G') => {
                (self.from_start, self.above_end) = (false, 0);
                return;
            }
            _ => return,
        };
        if self.from_start {
            self.below_start = self.below_start.saturating_add_signed(by);
        } else {
            self.above_end = self.above_end.saturating_add_signed(-by);
        }
    }

    /// The lines on a screen of this size; long ones are wrapped.
    pub fn visible(&mut self, width: usize, height: usize) -> Vec<String> {
        let all: Vec<String> = self
            .lines
            .iter()
            .flat_map(|line| wrap(line, width.max(1)))
            .collect();
        let last = all.len().saturating_sub(height);
        let first = if self.from_start {
            self.below_start = self.below_start.min(last);
            self.below_start
        } else {
            self.above_end = self.above_end.min(last);
            last - self.above_end
        };
        all.into_iter().skip(first).take(height).collect()
    }
}

/// Breaks after the last space that fits. Longer words are cut.
fn wrap(line: &str, width: usize) -> Vec<String> {
    let letters: Vec<char> = line.chars().collect();
    let (mut rows, mut rest) = (Vec::new(), letters.as_slice());
    while rest.len() > width {
        let indentation = rest.iter().take_while(|letter| **letter == ' ').count();
        let space = rest
            .iter()
            .take(width)
            .rposition(|letter| *letter == ' ')
            .filter(|space| *space > indentation);
        let (row, others) = rest.split_at(space.map_or(width, |space| space + 1));
        rows.push(row.iter().collect());
        rest = others;
    }
    rows.push(rest.iter().collect());
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_stay_whole() {
        assert_eq!(
            wrap("  the registry lacks it", 16),
            ["  the registry ", "lacks it"]
        );
        assert_eq!(wrap("  registry", 6), ["  regi", "stry"]);
    }

    #[test]
    fn a_log_shows_its_end_until_someone_scrolls() {
        let mut view = TextView::new("log".to_owned(), true);
        for number in 0..LINES_MAX + 10 {
            view.push(&format!("line {number}"));
        }
        assert_eq!(view.visible(80, 2), ["line 5008", "line 5009"]);
        view.key(KeyCode::Up);
        assert_eq!(view.visible(80, 2), ["line 5007", "line 5008"]);
        view.key(KeyCode::Home);
        assert_eq!(view.visible(80, 1), ["line 10"]);
        // Long lines are wrapped, and control characters have no effect.
        let mut view = TextView::new("text".to_owned(), false);
        view.push("\u{1b}[31mabcdef");
        assert_eq!(view.visible(5, 9), ["^[[31", "mabcd", "ef"]);
    }
}
