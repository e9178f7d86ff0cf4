//! Numbers of up to 64 bits with seven bits in each byte, lowest first (LEB128), as protobuf and postcard write them.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VarintError {
    Truncated,
    Overflow,
}

pub fn write(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Takes a number from the start of `input`.
pub fn read(input: &mut &[u8]) -> Result<u64, VarintError> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first().ok_or(VarintError::Truncated)?;
        // Only one bit of the tenth byte fits.
        if shift == 63 && byte > 1 {
            break;
        }

        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(VarintError::Overflow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_number_is_read_back_only_as_a_whole(number: u64, shift in 0..64_u32) {
            let mut bytes = Vec::new();
            write(&mut bytes, number >> shift);
            prop_assert_eq!(read(&mut &bytes[..]), Ok(number >> shift));
            bytes.pop();
            prop_assert_eq!(read(&mut &bytes[..]), Err(VarintError::Truncated));
        }
    }
}
