//! Runs verbs of this program, so that the screen does whatever the command line can do.

use coracle_kubectl::connect::ClientArgs;
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// Lines that wait for the screen. A verb that prints faster has to wait too.
const LINES_WAITING: usize = 1_000;
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Starts verbs for the same server and user.
pub struct Programs(Vec<OsString>);

impl Programs {
    pub fn new(client: &ClientArgs) -> Programs {
        Programs(client.to_arguments())
    }

    fn command(&self, words: &[String]) -> std::io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        // The options come first, because words after `--` belong to others.
        command.args(&self.0).args(words);
        Ok(command)
    }

    /// Gives the terminal to a verb until it ends.
    pub fn enter(&self, words: &[String]) -> std::io::Result<ExitStatus> {
        self.command(words)?.status()
    }

    /// Runs a verb without input, and returns the last line that it prints.
    pub fn run(&self, words: &[String]) -> std::io::Result<String> {
        let output = self.command(words)?.stdin(Stdio::null()).output()?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        Ok(text.lines().last().unwrap_or_default().to_owned())
    }

    /// Starts a verb whose lines are read one by one.
    pub fn start(&self, words: &[String]) -> std::io::Result<Running> {
        let mut command = self.command(words)?;
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let (sender, lines) = sync_channel(LINES_WAITING);
        let streams: [Option<Box<dyn Read + Send>>; 2] = [
            child.stdout.take().map(|pipe| Box::new(pipe) as _),
            child.stderr.take().map(|pipe| Box::new(pipe) as _),
        ];
        for stream in streams.into_iter().flatten() {
            let sender = sender.clone();
            std::thread::spawn(move || read(stream, &sender));
        }
        Ok(Running { child, lines })
    }
}

/// A verb that runs. Dropping it ends it.
pub struct Running {
    child: Child,
    pub lines: Receiver<String>,
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(stream: impl Read, lines: &SyncSender<String>) {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    loop {
        line.clear();
        match stream
            .by_ref()
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
        {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        let text = String::from_utf8_lossy(&line);
        if lines
            .send(text.trim_end_matches(['\n', '\r']).to_owned())
            .is_err()
        {
            return;
        }
    }
}
