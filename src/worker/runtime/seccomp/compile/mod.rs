//! Compiles a policy to a BPF program.
//! <https://docs.kernel.org/userspace-api/seccomp_filter.html>, `struct seccomp_data` of linux/seccomp.h.

use super::architecture::Architecture;
use super::{Action, Condition, Operator, Policy};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The kernel's `BPF_MAXINSNS`.
const INSTRUCTIONS_MAX: usize = 4096;
/// Flag of x32 calls on x86_64 (`__X32_SYSCALL_BIT`). They get ENOSYS, as on a kernel without x32.
const X32_BIT: u32 = 0x4000_0000;
/// `__ARM_NR_BASE` of asm/unistd.h: 32-bit ARM's private calls have numbers from here on, regardless of their age.
const ARM_PRIVATE_BASE: u32 = 0x000F_0000;

/// Offsets in `struct seccomp_data`; every architecture here is little endian.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;

/// BPF operations of linux/bpf_common.h.
const LOAD: u16 = 0x20; // BPF_LD | BPF_W | BPF_ABS
const AND: u16 = 0x54; // BPF_ALU | BPF_AND | BPF_K
const JUMP: u16 = 0x05; // BPF_JMP | BPF_JA
const IF_EQUAL: u16 = 0x15; // BPF_JMP | BPF_JEQ | BPF_K
const IF_GREATER: u16 = 0x25; // BPF_JMP | BPF_JGT | BPF_K
const IF_AT_LEAST: u16 = 0x35; // BPF_JMP | BPF_JGE | BPF_K
const RETURN: u16 = 0x06; // BPF_RET | BPF_K

/// A BPF instruction: `struct sock_filter`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instruction {
    pub code: u16,
    pub if_true: u8,
    pub if_false: u8,
    pub operand: u32,
}

/// A program to load into the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub program: Vec<Instruction>,
    /// `SECCOMP_FILTER_FLAG_*`.
    pub flags: u32,
}

fn instruction(code: u16, operand: u32) -> Instruction {
    Instruction {
        code,
        if_true: 0,
        if_false: 0,
        operand,
    }
}

fn branch(code: u16, operand: u32, if_true: u8, if_false: u8) -> Instruction {
    Instruction {
        code,
        if_true,
        if_false,
        operand,
    }
}

impl Action {
    /// `SECCOMP_RET_*`.
    fn return_value(self) -> u32 {
        match self {
            Action::KillProcess => 0x8000_0000,
            Action::KillThread => 0,
            Action::Trap => 0x0003_0000,
            Action::Errno(number) => 0x0005_0000 | u32::from(number),
            Action::Trace(data) => 0x7ff0_0000 | u32::from(data),
            Action::Log => 0x7ffc_0000,
            Action::Allow => 0x7fff_0000,
        }
    }
}

/// The decision for one system call: the action of the first test whose conditions hold, or `otherwise`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CallDecision {
    tests: Vec<(Vec<Condition>, Action)>,
    default: Action,
}

impl CallDecision {
    fn always(action: Action) -> CallDecision {
        CallDecision {
            tests: Vec::new(),
            default: action,
        }
    }
}

pub fn compile(policy: &Policy) -> Result<Filter, String> {
    let mut program = vec![instruction(LOAD, ARCHITECTURE)];
    for architecture in &policy.architectures {
        let section = architecture_section(policy, *architecture);
        // Skip the jump for this architecture; otherwise jump over its section.
        program.push(branch(IF_EQUAL, architecture.audit_number(), 1, 0));
        program.push(instruction(JUMP, length(&section)));
        program.extend(section);
    }
    // Kill calls of other architectures, whose names are unknown, as libseccomp does.
    program.push(instruction(RETURN, Action::KillProcess.return_value()));
    if program.len() > INSTRUCTIONS_MAX {
        return Err(format!(
            "the profile needs a filter of {} instructions, but the kernel accepts only {INSTRUCTIONS_MAX}",
            program.len()
        ));
    }
    Ok(Filter {
        program,
        flags: policy.flags,
    })
}

fn length(part: &[Instruction]) -> u32 {
    u32::try_from(part.len()).unwrap_or(u32::MAX)
}

fn architecture_section(policy: &Policy, architecture: Architecture) -> Vec<Instruction> {
    let mut section = vec![instruction(LOAD, NUMBER)];
    section.extend(emit_search(&intervals(policy, architecture)));
    section
}

/// Decisions with the first call number that each applies to; it applies up to the next one. The first starts at 0.
fn intervals(policy: &Policy, architecture: Architecture) -> Vec<(u32, CallDecision)> {
    let mut calls: BTreeMap<u32, CallDecision> = BTreeMap::new();
    let mut settled: BTreeSet<u32> = BTreeSet::new();
    for rule in &policy.rules {
        for number in rule
            .names
            .iter()
            .filter_map(|n| architecture.call_number(n))
        {
            let outcome = calls
                .entry(number)
                .or_insert_with(|| CallDecision::always(policy.default));
            if rule.conditions.is_empty() {
                // The first rule without conditions applies if no condition holds.
                if settled.insert(number) {
                    outcome.default = rule.action;
                }
            } else {
                outcome.tests.push((rule.conditions.clone(), rule.action));
            }
        }
    }
    let default = CallDecision::always(policy.default);
    let missing = CallDecision::always(Action::Errno(libc::ENOSYS as u16));
    let newest = highest_known_call(policy.default, calls.keys());
    if architecture == Architecture::X86_64 {
        calls.insert(X32_BIT, missing.clone());
    }
    let mut starts: Vec<(u32, CallDecision)> = vec![(0, default.clone())];
    let mut begin = |at: u32, outcome: &CallDecision| match starts.last_mut() {
        Some((start, last)) if *start == at => *last = outcome.clone(),
        Some((_, last)) if last == outcome => {}
        _ => starts.push((at, outcome.clone())),
    };
    for (number, outcome) in &calls {
        begin(*number, outcome);
        let next = number + 1;
        if *number != X32_BIT && !calls.contains_key(&next) {
            let is_unknown = newest.is_some_and(|newest| next > newest);
            begin(next, if is_unknown { &missing } else { &default });
        }
    }
    starts
}

/// The highest call number in the profile. Later calls, which its author did not know, get ENOSYS, as in runc's
/// `patchbpf`: a libc then falls back to an older call, while it would not do so after EPERM. `None` if the profile
/// allows unlisted calls.
fn highest_known_call<'a>(default: Action, numbers: impl Iterator<Item = &'a u32>) -> Option<u32> {
    match default {
        Action::Allow | Action::Log | Action::Trace(_) => None,
        _ => numbers.copied().filter(|n| *n < ARM_PRIVATE_BASE).max(),
    }
}

/// Emits a binary search in the intervals. The call number is in the accumulator.
fn emit_search(intervals: &[(u32, CallDecision)]) -> Vec<Instruction> {
    match intervals {
        [] => Vec::new(),
        [(_, outcome)] => emit_decision(outcome),
        _ => {
            let (low, high) = intervals.split_at(intervals.len() / 2);
            #[expect(
                clippy::indexing_slicing,
                reason = "each half of two or more intervals has one"
            )]
            let (start, low, high) = (high[0].0, emit_search(low), emit_search(high));
            let mut instructions = match u8::try_from(low.len()) {
                Ok(distance) => vec![branch(IF_AT_LEAST, start, distance, 0)],
                Err(_) => vec![
                    branch(IF_AT_LEAST, start, 0, 1),
                    instruction(JUMP, length(&low)),
                ],
            };
            instructions.extend(low);
            instructions.extend(high);
            instructions
        }
    }
}

fn emit_decision(outcome: &CallDecision) -> Vec<Instruction> {
    let mut instructions = Vec::new();
    for (conditions, action) in &outcome.tests {
        instructions.extend(emit_test(conditions, *action));
    }
    instructions.push(instruction(RETURN, outcome.default.return_value()));
    instructions
}

/// Where to continue after an instruction of a condition.
#[derive(Clone, Copy)]
enum Target {
    Next,
    Holds,
    /// The condition does not hold: continue with the next test.
    Fails,
}

/// Emits code that returns `action` if all conditions hold, and otherwise continues after itself. With at most six
/// conditions of five instructions, all jumps fit in 8 bits.
fn emit_test(conditions: &[Condition], action: Action) -> Vec<Instruction> {
    let parts: Vec<Vec<(u16, u32, Target, Target)>> =
        conditions.iter().map(emit_condition).collect();
    let total: usize = parts.iter().map(Vec::len).sum::<usize>() + 1;
    let mut instructions = Vec::with_capacity(total);
    for part in parts {
        let end = instructions.len() + part.len();
        for (code, operand, if_true, if_false) in part {
            let here = instructions.len() + 1;
            let distance = |to: Target| {
                let at = match to {
                    Target::Next => here,
                    Target::Holds => end,
                    Target::Fails => total,
                };
                (at - here) as u8
            };
            instructions.push(branch(code, operand, distance(if_true), distance(if_false)));
        }
    }
    instructions.push(instruction(RETURN, action.return_value()));
    instructions
}

/// Compares the 64-bit argument in two 32-bit halves, the high one first.
fn emit_condition(condition: &Condition) -> Vec<(u16, u32, Target, Target)> {
    use Target::{Fails, Holds, Next};
    let at = ARGUMENTS + 8 * u32::from(condition.argument);
    let (high, low) = ((condition.value >> 32) as u32, condition.value as u32);
    let load_high = (LOAD, at + 4, Next, Next);
    let load_low = (LOAD, at, Next, Next);
    match condition.operator {
        Operator::Equal => vec![
            load_high,
            (IF_EQUAL, high, Next, Fails),
            load_low,
            (IF_EQUAL, low, Holds, Fails),
        ],
        Operator::NotEqual => vec![
            load_high,
            (IF_EQUAL, high, Next, Holds),
            load_low,
            (IF_EQUAL, low, Fails, Holds),
        ],
        Operator::Greater | Operator::GreaterOrEqual => vec![
            load_high,
            (IF_GREATER, high, Holds, Next),
            (IF_EQUAL, high, Next, Fails),
            load_low,
            if condition.operator == Operator::Greater {
                (IF_GREATER, low, Holds, Fails)
            } else {
                (IF_AT_LEAST, low, Holds, Fails)
            },
        ],
        Operator::Less | Operator::LessOrEqual => vec![
            load_high,
            (IF_GREATER, high, Fails, Next),
            (IF_EQUAL, high, Next, Holds),
            load_low,
            if condition.operator == Operator::Less {
                (IF_AT_LEAST, low, Fails, Holds)
            } else {
                (IF_GREATER, low, Fails, Holds)
            },
        ],
        Operator::Masked(mask) => vec![
            load_high,
            (AND, (mask >> 32) as u32, Next, Next),
            (IF_EQUAL, high, Next, Fails),
            load_low,
            (AND, mask as u32, Next, Next),
            (IF_EQUAL, low, Holds, Fails),
        ],
    }
}

#[cfg(test)]
mod tests;
