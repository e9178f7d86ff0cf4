//! One connection of the system's `ssh` to a root shell on the board, which runs `board.sh`.
//!
//! All steps share it, so `ssh` and `sudo` ask at most once, also without ControlMaster. It has no terminal, because it
//! carries packages: `ssh` asks on the user's terminal itself, and we pass on the question of `sudo`. The remote command
//! is constant, so no text of the user meets a shell's parser, and no secret a command line.

use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

const SCRIPT: &str = include_str!("board.sh");
/// Two minutes of silence end the connection.
const OPTIONS: [&str; 3] = [
    "-oServerAliveInterval=15",
    "-oServerAliveCountMax=8",
    "-oRemoteCommand=none",
];
/// The exit code for the errors of `ssh` itself.
const CONNECTION_FAILED: i32 = 255;
/// A board that reboots may not close its connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

const ANSWER_START: &str = "<coracle:";
/// The longest answer is a kubeconfig of a few kilobytes.
const LINE_BYTES_MAX: usize = 256 << 10;
/// More than any request has.
const ANSWERS_MAX: usize = 32;

/// The answers to a request, by their names.
pub type Answers = BTreeMap<String, String>;

pub struct Connection {
    ssh: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Connection {
    pub async fn open(destination: &str) -> Result<Connection, anyhow::Error> {
        // A checkout on Windows may have CRLF.
        let script = SCRIPT.replace('\r', "");
        let mut ssh = Command::new("ssh")
            .args(OPTIONS)
            .args(["-T", "--", destination, &remote_command(script.len())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot run ssh; install OpenSSH's client")?;

        let mut connection = Connection {
            input: ssh.stdin.take().context("ssh has no input")?,
            output: BufReader::new(ssh.stdout.take().context("ssh has no output")?),
            ssh,
        };
        connection.answers().await?;
        connection.send(script.as_bytes()).await?;
        connection.answers().await?;
        Ok(connection)
    }

    pub async fn request(
        &mut self,
        verb: &str,
        arguments: &[&str],
    ) -> Result<Answers, anyhow::Error> {
        self.send(encode(verb, arguments)?.as_bytes()).await?;
        self.answers().await
    }

    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), anyhow::Error> {
        match self.write(bytes).await {
            // The board's last output has the cause.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                self.answers().await?;
                Err(error.into())
            }
            result => Ok(result?),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.input.write_all(bytes).await?;
        self.input.flush().await
    }

    /// Shows the board's output until it has finished a request.
    pub async fn answers(&mut self) -> Result<Answers, anyhow::Error> {
        let mut answers = Answers::new();
        while let Some(Output { text, answer }) = read_output(&mut self.output).await? {
            if !text.trim().is_empty() {
                eprintln!("  {}", text.trim_end());
            }
            let Some((name, value)) = answer else {
                continue;
            };

            match name.as_str() {
                "done" => return Ok(answers),
                "password" => self.pass_on_password(&value).await?,
                _ => {
                    ensure!(answers.len() < ANSWERS_MAX, "the board answers too much");
                    answers.insert(name, String::from_utf8(STANDARD.decode(value)?)?);
                }
            }
        }

        match self.ssh.wait().await?.code() {
            Some(CONNECTION_FAILED) | None => bail!("the SSH connection has failed"),
            Some(_) => bail!("the board has reported the failure above"),
        }
    }

    async fn pass_on_password(&mut self, user: &str) -> Result<(), anyhow::Error> {
        let user = coracle_kubectl::print::escape::one_line(user);
        let password = rpassword::prompt_password(format!("[sudo] password for {user}: "))
            .context("sudo asks for a password, which needs a terminal; a script must log in as root, or as a user whose sudo does not ask")?;
        Ok(self.write(format!("{password}\n").as_bytes()).await?)
    }

    /// Ends the script. Fails if that reports a failure, but not if the connection is lost.
    pub async fn close(mut self) -> Result<(), anyhow::Error> {
        drop(self.input);
        let ending = async {
            let mut last_words = Vec::new();
            let mut output = self.output.take(LINE_BYTES_MAX as u64);
            output.read_to_end(&mut last_words).await?;

            let code = self.ssh.wait().await?.code();
            ensure!(
                matches!(code, Some(0 | CONNECTION_FAILED)) || last_words.is_empty(),
                "{}",
                String::from_utf8_lossy(&last_words).trim()
            );
            Ok(())
        };
        let ended = tokio::time::timeout(CLOSE_TIMEOUT, ending).await;
        ended.unwrap_or(Ok(()))
    }
}

/// Becomes root, and runs the script that follows on standard input. Any login shell reads these quotes alike.
/// The answer is put together by `printf`, because a refusal of `sudo` quotes the command.
fn remote_command(script_bytes: usize) -> String {
    let as_root = r#"exec 2>&1; [ "$(id -u)" = 0 ] || set -- sudo -S -p "<coracle:password %p>"; exec "$@" sh -c "$0""#;
    let run_script = format!(r#"printf "<%s:done >" coracle; eval "$(head -c {script_bytes})""#);
    format!("sh -c '{as_root}' '{run_script}'")
}

fn encode(verb: &str, arguments: &[&str]) -> Result<String, anyhow::Error> {
    ensure!(
        !arguments.iter().any(|text| text.contains(['\n', '\0'])),
        "an argument for the board has a line break"
    );
    let lines: String = arguments.iter().map(|text| format!("{text}\n")).collect();
    Ok(format!("{verb} {}\n{lines}", arguments.len()))
}

/// Text for the user, up to the end of a line or to an answer.
#[derive(Debug, PartialEq, Eq)]
struct Output {
    text: String,
    /// Its name and its value.
    answer: Option<(String, String)>,
}

/// `None`: the connection has ended. Reads nothing beyond an answer, because the prompt of `sudo` has no line break.
async fn read_output(
    output: &mut (impl AsyncRead + Unpin),
) -> Result<Option<Output>, anyhow::Error> {
    let mut line = Vec::new();
    loop {
        ensure!(line.len() < LINE_BYTES_MAX, "the board's line is too long");
        let byte = match output.read_u8().await {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof && line.is_empty() => {
                return Ok(None);
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => b'\n',
            byte => byte?,
        };

        if matches!(byte, b'\n' | b'>') {
            let line = String::from_utf8_lossy(&line);
            let (text, answer) = line.split_once(ANSWER_START).unwrap_or((&line, ""));
            // An answer that was cut off is dropped: it may be a secret.
            let answer = answer.split_once(' ').filter(|_| byte == b'>');
            if answer.is_some() || byte == b'\n' {
                return Ok(Some(Output {
                    text: text.to_owned(),
                    answer: answer.map(|(name, value)| (name.to_owned(), value.to_owned())),
                }));
            }
        }
        line.push(byte);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_are_taken_out_of_the_text() {
        let refusal = format!(
            "may not run {}",
            remote_command(1).split('\'').nth(3).unwrap()
        );
        let session = format!(
            "a -> b\n[sudo: <coracle:password pi>{refusal}\n<coracle:done >end<coracle:kubeconfig c2Vj"
        );
        let mut session = session.as_bytes();

        for (text, answer) in [
            ("a -> b", None),
            ("[sudo: ", Some(("password", "pi"))),
            (refusal.as_str(), None),
            ("", Some(("done", ""))),
            ("end", None),
        ] {
            let expected = Output {
                text: text.to_owned(),
                answer: answer.map(|(name, value)| (name.to_owned(), value.to_owned())),
            };
            assert_eq!(read_output(&mut session).await.unwrap(), Some(expected));
        }
        assert_eq!(read_output(&mut session).await.unwrap(), None);
    }

    #[test]
    fn an_argument_cannot_become_a_request() {
        let request = encode("inspect", &["", "$(a) 'b'"]);
        assert_eq!(request.unwrap(), "inspect 2\n\n$(a) 'b'\n");
        assert!(encode("inspect", &["a\nreboot 0"]).is_err());
    }
}
