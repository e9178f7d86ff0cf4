//! The signals of Linux, which containers get. macOS has other numbers for them, and Windows has none.

pub const KILL: i32 = 9;
/// `SIGRTMAX`.
const NUMBER_MAX: i32 = 64;

/// From 1 on, as signal(7) lists them for ARM, RISC-V and x86.
const NAMES: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2",
    "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG",
    "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];

pub fn parse(text: &str) -> Result<i32, &'static str> {
    let wanted = text.to_uppercase();
    let wanted = wanted.trim_start_matches("SIG");
    let named = (1..).zip(NAMES).find(|(_, name)| *name == wanted);

    let number = named.map(|(number, _)| number).or(text.parse().ok());
    number
        .filter(|number| (1..=NUMBER_MAX).contains(number))
        .ok_or("expected a signal such as HUP, or its number")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn names_have_the_numbers_of_the_kernel() {
        for signal in nix::sys::signal::Signal::iterator() {
            assert_eq!(parse(signal.as_str()), Ok(signal as i32), "{signal}");
        }
        assert_eq!(parse("kill"), Ok(KILL));
        assert!(parse("65").is_err() && parse("HOP").is_err());
    }
}
