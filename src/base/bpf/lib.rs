//! Assembles and loads small eBPF programs.
//!
//! The programs only have a few dozen instructions that filter packets or devices, so they are assembled here and the
//! build needs no eBPF compiler.
//! <https://docs.kernel.org/bpf/standardization/instruction-set.html>, bpf(2)

pub mod opcodes;
mod syscall;

pub use syscall::test_run;
pub use syscall::{Map, ProgramType, attach_to_cgroup, load};

/// An instruction in the layout of `struct bpf_insn`: opcode, registers (source in the high four bits), offset,
/// immediate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct Instruction {
    pub opcode: u8,
    pub registers: u8,
    pub offset: i16,
    pub immediate: i32,
}

/// A register. 0 holds return values, 1 to 5 hold arguments of a call and are lost by it, 6 to 9 survive calls, 10 is
/// the end of the stack. A program starts with its context in register 1.
pub type Register = u8;

/// Assembles a program. Jumps only go forward, to named labels.
#[derive(Debug, Default)]
pub struct ProgramBuilder {
    instructions: Vec<Instruction>,
    /// Jumps whose label is not placed yet.
    unresolved_jumps: Vec<(usize, &'static str)>,
}

impl ProgramBuilder {
    /// Adds any instruction; unused operands are zero.
    pub fn instruction(
        &mut self,
        code: u8,
        to: Register,
        from: Register,
        offset: i16,
        number: u32,
    ) -> &mut ProgramBuilder {
        self.instructions.push(Instruction {
            opcode: code,
            registers: from << 4 | to,
            offset,
            immediate: number.cast_signed(),
        });
        self
    }

    /// Sets `to` to a constant.
    pub fn set(&mut self, to: Register, number: i32) -> &mut ProgramBuilder {
        self.instruction(opcodes::MOVE, to, 0, 0, number.cast_unsigned())
    }

    /// Sets `to` to a 64-bit constant.
    pub fn set_wide(&mut self, to: Register, number: u64) -> &mut ProgramBuilder {
        self.instruction(opcodes::LOAD_WIDE, to, 0, 0, number as u32)
            .instruction(0, 0, 0, 0, (number >> 32) as u32)
    }

    /// Copies `from` to `to`.
    pub fn copy(&mut self, to: Register, from: Register) -> &mut ProgramBuilder {
        self.instruction(opcodes::COPY, to, from, 0, 0)
    }

    /// Sets `to` to the stack address `below` bytes below the end.
    pub fn stack_address(&mut self, to: Register, below: i16) -> &mut ProgramBuilder {
        self.copy(to, opcodes::STACK).instruction(
            opcodes::ADD,
            to,
            0,
            0,
            i32::from(-below).cast_unsigned(),
        )
    }

    /// Jumps to the label `place` if the comparison of `register` with `number` is true.
    pub fn jump(
        &mut self,
        comparison: u8,
        register: Register,
        number: u32,
        place: &'static str,
    ) -> &mut ProgramBuilder {
        self.unresolved_jumps.push((self.instructions.len(), place));
        self.instruction(comparison, register, 0, 0, number)
    }

    /// Like [`Self::jump`], but compares two registers.
    pub fn jump_register(
        &mut self,
        comparison: u8,
        register: Register,
        other: Register,
        place: &'static str,
    ) -> &mut ProgramBuilder {
        self.unresolved_jumps.push((self.instructions.len(), place));
        self.instruction(comparison, register, other, 0, 0)
    }

    /// Places the label for all earlier jumps to `place`. The name can be reused afterwards.
    pub fn label(&mut self, place: &'static str) -> &mut ProgramBuilder {
        let here = self.instructions.len();
        let instructions = &mut self.instructions;
        self.unresolved_jumps.retain(|(from, to)| {
            let arrives = *to == place;
            if arrives && let Some(jump) = instructions.get_mut(*from) {
                // Programs are much shorter than the maximum jump offset.
                jump.offset = i16::try_from(here - from - 1).unwrap_or(i16::MAX);
            }
            !arrives
        });
        self
    }

    /// Calls a kernel helper function by its number in linux/bpf.h.
    pub fn call(&mut self, function: u32) -> &mut ProgramBuilder {
        self.instruction(opcodes::CALL, 0, 0, 0, function)
    }

    /// Sets `to` to a map, as an argument of a call.
    pub fn map(&mut self, to: Register, map: &Map) -> &mut ProgramBuilder {
        // This takes two instructions.
        self.instruction(
            opcodes::LOAD_WIDE,
            to,
            opcodes::MAP_DESCRIPTOR,
            0,
            map.descriptor(),
        )
        .instruction(0, 0, 0, 0, 0)
    }

    /// Exits with the return value `answer`.
    pub fn exit(&mut self, answer: i32) -> &mut ProgramBuilder {
        self.set(opcodes::RETURN_VALUE, answer)
            .instruction(opcodes::EXIT, 0, 0, 0, 0)
    }

    pub fn finish(&mut self) -> Vec<Instruction> {
        std::mem::take(&mut self.instructions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jumps_reach_their_label() {
        let mut program = ProgramBuilder::default();
        for register in [2, 3] {
            program.jump(opcodes::IF_EQUAL, register, 7, "next");
            program.exit(1).label("next");
        }
        let made = program.exit(0).finish();
        let jumps = made
            .iter()
            .filter(|instruction| instruction.opcode == opcodes::IF_EQUAL);
        assert_eq!(jumps.map(|jump| jump.offset).collect::<Vec<_>>(), [2, 2]);
        assert_eq!(made.len(), 8);
    }
}
