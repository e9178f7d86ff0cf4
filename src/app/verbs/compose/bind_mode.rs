//! Decides whether a project's relative binds are direct or copied. Pure.

use super::plan::Purpose;
use coracle_compose::Project;
use coracle_compose::translate::BindMode::{self, Copied, Direct};
use coracle_compose::translate::RelativeBind;
use coracle_object::json_fields::text;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recorded {
    /// The project has had no relative binds.
    Nothing,
    /// It has had only read-only ones, which were sent as they are.
    SentFiles,
    Mode(BindMode),
}

/// The most that a service may do with a relative bind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    NoBinds,
    Read,
    Write,
}

#[derive(Debug, Clone, Copy)]
pub struct Situation {
    pub purpose: Purpose,
    pub recorded: Recorded,
    /// `--binds`, which also changes a recorded mode.
    pub flag: Option<BindMode>,
    /// `x-coracle.binds`, unless an earlier flag has overridden it.
    pub in_file: Option<BindMode>,
    pub access: Access,
    /// The command runs on the board that has the project, or would get it.
    pub is_on_board: bool,
    /// The command makes the claim replicated.
    pub replicates: bool,
    /// The person has asked for something else that only copies can give, such as a failover.
    pub needs_copies: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// Where the binds' data is. `None`: the choice stays open, and files are sent as for copies.
    pub present: Option<BindMode>,
    pub wanted: Option<BindMode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "a service writes to a relative path, and this computer is not the project's board: run this command there, or add \
         `--binds copied` to keep the data in the project's claim, from where it does not return to this directory"
    )]
    NoChoice,
    #[error(
        "direct binds are directories of the project's board, so run this command there, in the project's directory"
    )]
    NotOnBoard,
    #[error(
        "the project's binds are {recorded}, but `x-coracle.binds` says {in_file}: `up --binds {in_file}` moves their data, \
         and `up --binds {recorded}` leaves it"
    )]
    FileDiffers {
        recorded: BindMode,
        in_file: BindMode,
    },
}

impl Recorded {
    pub fn mode(self) -> Option<BindMode> {
        match self {
            Recorded::Mode(mode) => Some(mode),
            Recorded::Nothing | Recorded::SentFiles => None,
        }
    }
}

impl Access {
    pub fn of(binds: &[RelativeBind]) -> Access {
        if binds.iter().any(|bind| bind.is_writable) {
            Access::Write
        } else if binds.is_empty() {
            Access::NoBinds
        } else {
            Access::Read
        }
    }
}

impl Situation {
    /// The mode of a project that has none yet.
    fn first_mode(self) -> Option<BindMode> {
        let is_moot = self.access == Access::NoBinds || self.replicates;
        let in_file = self
            .in_file
            .filter(|mode| *mode == Copied || self.is_on_board || !is_moot);

        let default = match (self.access, self.recorded) {
            (Access::NoBinds, _) => None,
            _ if self.replicates || self.needs_copies => Some(Copied),
            (Access::Read, Recorded::SentFiles) => None,
            _ => self.is_on_board.then_some(Direct),
        };
        self.flag.or(in_file).or(default)
    }

    pub fn decide(self) -> Result<Decision, Refusal> {
        let present = self.recorded.mode().or(self.first_mode());
        let ordered = self.flag.or(self.replicates.then_some(Copied));
        let wanted = ordered.or(present);
        let decision = Decision {
            present: present.or(wanted),
            wanted,
        };
        if self.access == Access::NoBinds {
            return Ok(decision);
        }

        if !self.is_on_board && [present, wanted].contains(&Some(Direct)) {
            return Err(Refusal::NotOnBoard);
        }
        match (wanted, self.in_file) {
            _ if !matches!(self.purpose, Purpose::Up | Purpose::Run) => Ok(decision),
            (None, _) if self.access == Access::Write => Err(Refusal::NoChoice),
            (Some(recorded), Some(in_file)) if recorded != in_file && ordered.is_none() => {
                Err(Refusal::FileDiffers { recorded, in_file })
            }
            _ => Ok(decision),
        }
    }
}

/// The translation refuses a wrong value.
pub fn in_file(project: &Project) -> Option<BindMode> {
    text(&project.model, "/x-coracle/binds").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_are_copied_and_data_moves_only_on_request() {
        let (direct, copied) = (Some(Direct), Some(Copied));
        let new = Situation {
            purpose: Purpose::Up,
            recorded: Recorded::Nothing,
            flag: None,
            in_file: None,
            access: Access::Write,
            is_on_board: true,
            replicates: false,
            needs_copies: false,
        };
        let remote = Situation {
            is_on_board: false,
            ..new
        };
        let [is_direct, is_copied] = [Direct, Copied].map(Recorded::Mode);
        let differs = Refusal::FileDiffers {
            recorded: Copied,
            in_file: Direct,
        };

        // The situation, and where the data is and should be.
        #[rustfmt::skip]
        let table = [
            (new, Ok((direct, direct))),
            (Situation { access: Access::Read, ..new }, Ok((direct, direct))),
            (Situation { access: Access::NoBinds, ..new }, Ok((None, None))),
            (Situation { in_file: copied, ..new }, Ok((copied, copied))),
            (Situation { in_file: direct, flag: copied, ..new }, Ok((copied, copied))),
            (Situation { replicates: true, ..new }, Ok((copied, copied))),
            (Situation { needs_copies: true, ..new }, Ok((copied, copied))),
            (Situation { replicates: true, in_file: direct, ..new }, Ok((direct, copied))),
            (Situation { recorded: is_copied, ..new }, Ok((copied, copied))),
            (Situation { recorded: is_copied, in_file: direct, ..new }, Err(differs)),
            (Situation { recorded: is_copied, flag: direct, ..new }, Ok((copied, direct))),
            (Situation { recorded: is_direct, replicates: true, ..new }, Ok((direct, copied))),
            (Situation { recorded: is_direct, replicates: true, flag: direct, ..new }, Ok((direct, direct))),
            (Situation { recorded: Recorded::SentFiles, access: Access::Read, ..new }, Ok((None, None))),
            (Situation { recorded: Recorded::SentFiles, ..new }, Ok((direct, direct))),
            (remote, Err(Refusal::NoChoice)),
            (Situation { purpose: Purpose::Run, ..remote }, Err(Refusal::NoChoice)),
            (Situation { recorded: Recorded::SentFiles, ..remote }, Err(Refusal::NoChoice)),
            (Situation { purpose: Purpose::Import { is_bind: false }, ..remote }, Ok((None, None))),
            (Situation { access: Access::Read, ..remote }, Ok((None, None))),
            (Situation { flag: copied, ..remote }, Ok((copied, copied))),
            (Situation { replicates: true, in_file: direct, ..remote }, Ok((copied, copied))),
            (Situation { recorded: is_copied, ..remote }, Ok((copied, copied))),
            (Situation { in_file: direct, ..remote }, Err(Refusal::NotOnBoard)),
            (Situation { flag: direct, ..remote }, Err(Refusal::NotOnBoard)),
            (Situation { recorded: is_direct, flag: copied, ..remote }, Err(Refusal::NotOnBoard)),
        ];
        for (situation, expected) in table {
            let decision = situation.decide();
            let modes = decision.map(|decision| (decision.present, decision.wanted));
            assert_eq!(modes, expected, "{situation:?}");
        }
    }
}
