//! The console on Windows.
#![allow(unsafe_code)] // The standard library does not reach the console's modes.

use std::io;
use std::os::windows::io::AsRawHandle;
use std::os::windows::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use windows_sys::Win32::Foundation::{ERROR_BROKEN_PIPE, ERROR_NO_DATA, ERROR_PIPE_NOT_CONNECTED};
use windows_sys::Win32::Globalization::CP_UTF8;
use windows_sys::Win32::System::Console::{
    CONSOLE_MODE, CONSOLE_SCREEN_BUFFER_INFO, DISABLE_NEWLINE_AUTO_RETURN, ENABLE_ECHO_INPUT,
    ENABLE_LINE_INPUT, ENABLE_PROCESSED_INPUT, ENABLE_VIRTUAL_TERMINAL_INPUT,
    ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode, GetConsoleOutputCP,
    GetConsoleScreenBufferInfo, SetConsoleMode, SetConsoleOutputCP,
};

pub const DEFAULT_EDITOR: &str = "notepad";

/// As in kubectl. The console's own events would have to be read from the input.
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// What a shell on Unix reports after SIGPIPE.
const CLOSED_OUTPUT_CODE: i32 = 141;

static ENDS_ON_CLOSED_OUTPUT: AtomicBool = AtomicBool::new(false);

/// Restores a stream's console mode on drop.
struct ModeChange<S: AsRawHandle> {
    stream: S,
    before: CONSOLE_MODE,
}

impl<S: AsRawHandle> ModeChange<S> {
    /// `None` if the stream is not a console.
    fn apply(stream: S, set: CONSOLE_MODE, clear: CONSOLE_MODE) -> Option<ModeChange<S>> {
        let handle = stream.as_raw_handle();
        let mut before = 0;

        // SAFETY: both calls check the handle, and `before` outlives the first.
        let is_changed = unsafe {
            GetConsoleMode(handle, &raw mut before) != 0
                && SetConsoleMode(handle, (before | set) & !clear) != 0
        };
        is_changed.then(|| ModeChange { stream, before })
    }
}

impl<S: AsRawHandle> Drop for ModeChange<S> {
    fn drop(&mut self) {
        // SAFETY: the call checks the handle. It fails only if the console is gone.
        unsafe { SetConsoleMode(self.stream.as_raw_handle(), self.before) };
    }
}

/// While it exists, the console understands colours and takes any bytes as UTF-8, as containers expect.
pub struct AnsiOutput {
    code_page: u32,
    _mode: Option<ModeChange<io::Stdout>>,
}

impl AnsiOutput {
    pub fn enable() -> AnsiOutput {
        // SAFETY: both calls take and return numbers, and only fail without a console.
        let code_page = unsafe {
            let before = GetConsoleOutputCP();
            SetConsoleOutputCP(CP_UTF8);
            before
        };
        AnsiOutput {
            code_page,
            _mode: ModeChange::apply(io::stdout(), ENABLE_VIRTUAL_TERMINAL_PROCESSING, 0),
        }
    }
}

impl Drop for AnsiOutput {
    fn drop(&mut self) {
        // SAFETY: the call takes a number.
        unsafe { SetConsoleOutputCP(self.code_page) };
    }
}

/// Passes keys on as a terminal's escape sequences, and restores the previous mode on drop.
pub struct RawMode {
    _input: ModeChange<io::Stdin>,
    _output: Option<ModeChange<io::Stdout>>,
}

impl RawMode {
    /// `None` if standard input is not a console.
    pub fn enter() -> Option<RawMode> {
        let line_editing = ENABLE_ECHO_INPUT | ENABLE_LINE_INPUT | ENABLE_PROCESSED_INPUT;
        Some(RawMode {
            _input: ModeChange::apply(io::stdin(), ENABLE_VIRTUAL_TERMINAL_INPUT, line_editing)?,
            _output: ModeChange::apply(io::stdout(), DISABLE_NEWLINE_AUTO_RETURN, 0),
        })
    }
}

/// Columns and rows of the console on standard output; `None` if it is not a console.
pub fn size() -> Option<(u16, u16)> {
    let mut info = CONSOLE_SCREEN_BUFFER_INFO::default();
    // SAFETY: the call checks the handle, and `info` outlives it.
    if unsafe { GetConsoleScreenBufferInfo(io::stdout().as_raw_handle(), &raw mut info) } == 0 {
        return None;
    }

    let window = info.srWindow;
    let span = |first: i16, last: i16| u16::try_from(last - first + 1).ok();
    span(window.Left, window.Right).zip(span(window.Top, window.Bottom))
}

/// Tells when the console's size changes.
pub struct Resizes(Option<(u16, u16)>);

impl Resizes {
    pub fn listen() -> io::Result<Resizes> {
        Ok(Resizes(size()))
    }

    pub async fn next(&mut self) {
        while size() == self.0 {
            tokio::time::sleep(RESIZE_POLL_INTERVAL).await;
        }
        self.0 = size();
    }
}

/// Runs a user's command line, with `file` as its last argument.
pub fn shell_command(line: &str, file: &Path) -> Command {
    let mut command = Command::new("cmd");
    // With /S, cmd removes only the outer quotes. The variable keeps it from expanding a `%` in the path.
    command
        .raw_arg(format!(r#"/D /S /C "{line} "%CORACLE_FILE%"""#))
        .env("CORACLE_FILE", file);
    command
}

/// Lets a closed standard output end the process, as SIGPIPE does on Unix.
pub fn restore_sigpipe() {
    ENDS_ON_CLOSED_OUTPUT.store(true, Relaxed);
}

/// Sockets and pipes in memory fail with other codes, though with the same kind of error.
pub(crate) fn end_if_output_is_closed(error: &io::Error) {
    let code = error.raw_os_error().map(i32::cast_unsigned);
    let is_closed = matches!(
        code,
        Some(ERROR_BROKEN_PIPE | ERROR_NO_DATA | ERROR_PIPE_NOT_CONNECTED)
    );
    if is_closed && ENDS_ON_CLOSED_OUTPUT.load(Relaxed) {
        std::process::exit(CLOSED_OUTPUT_CODE);
    }
}
