//! Tells the builds for ARMv6 and ARMv7 apart. Their ELF headers are alike, so this reads the section `.ARM.attributes`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const SECTION_HEADER_BYTES: u64 = 40;
const SHT_ARM_ATTRIBUTES: u32 = 0x7000_0003;
/// The architecture is among the first attributes.
const ATTRIBUTE_BYTES_MAX: u32 = 256;

const TAG_FILE: u8 = 1;
const TAG_CPU_ARCH: u8 = 6;
/// The strings that may come first: `Tag_CPU_raw_name`, `Tag_CPU_name` and `Tag_conformance`.
const STRING_TAGS: [u8; 3] = [4, 5, 67];
const CPU_ARCH_V7: u8 = 10;

/// Whether a program for 32-bit ARM declares that it runs on ARMv6.
pub fn runs_on_armv6(file: &File) -> io::Result<bool> {
    let word = |at: u64| {
        let mut bytes = [0; 4];
        file.read_exact_at(&mut bytes, at)
            .map(|()| u32::from_le_bytes(bytes))
    };

    // `e_shoff` and `e_shnum`, then `sh_type`, `sh_size` and `sh_offset`; see elf(5).
    let table = u64::from(word(32)?);
    for index in 0..u64::from(word(48)? & 0xffff) {
        let header = table + index * SECTION_HEADER_BYTES;
        if word(header + 4)? == SHT_ARM_ATTRIBUTES {
            let mut section = vec![0; word(header + 20)?.min(ATTRIBUTE_BYTES_MAX) as usize];
            file.read_exact_at(&mut section, word(header + 16)?.into())?;
            return Ok(cpu_arch(&section).is_some_and(|arch| arch < CPU_ARCH_V7));
        }
    }
    Ok(false)
}

fn cpu_arch(section: &[u8]) -> Option<u8> {
    // The format's version and the tag of the scope are each followed by a length of four bytes.
    let vendor = section.strip_prefix(b"A")?.get(4..)?;
    let mut attributes = vendor
        .strip_prefix(b"aeabi\0")?
        .strip_prefix(&[TAG_FILE])?
        .get(4..)?;
    loop {
        match attributes {
            [TAG_CPU_ARCH, arch, ..] => return Some(*arch),
            [tag, rest @ ..] if STRING_TAGS.contains(tag) => {
                attributes = rest.splitn(2, |byte| *byte == 0).nth(1)?;
            }
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_architecture_is_read_from_the_attributes() {
        for (attributes, expected) in [
            (&b"C2.09\0\x06\x06\x08\x01"[..], true),
            (b"\x05arm1176jzf-s\0\x06\x07", true),
            (b"C2.09\0\x06\x0a\x07A", false),
            (b"C2.09", false),
        ] {
            let section = [b"A\0\0\0\0aeabi\0\x01\0\0\0\0", attributes].concat();
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&section, 200).unwrap();
            let size = section.len() as u32;
            for (at, word) in [
                (32, 60),
                (48, 2),
                (104, SHT_ARM_ATTRIBUTES),
                (116, 200),
                (120, size),
            ] {
                file.write_all_at(&u32::to_le_bytes(word), at).unwrap();
            }
            assert_eq!(runs_on_armv6(&file).unwrap(), expected);
        }
    }
}
