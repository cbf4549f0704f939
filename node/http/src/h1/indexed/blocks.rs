//! Examines the bytes of a head in blocks of 16, with the vector instructions that every supported processor has.

use wide::u8x16;

const BLOCK: usize = 16;

/// The block at the start of `bytes`. If they are fewer, it is filled with NUL, which ends both a name and a line.
#[inline(always)]
fn first_block(bytes: &[u8]) -> u8x16 {
    u8x16::from_array(bytes.first_chunk().copied().unwrap_or_else(|| {
        let mut block = [0; BLOCK];
        block[..bytes.len()].copy_from_slice(bytes);
        block
    }))
}

/// Marks the bytes from `first` to `last`.
#[inline(always)]
fn in_range(block: u8x16, first: u8, last: u8) -> u8x16 {
    // A byte below the range wraps around.
    (block - u8x16::splat(first)).simd_le(u8x16::splat(last - first))
}

/// Marks the bytes that equal `byte`.
#[inline(always)]
fn equal_to(block: u8x16, byte: u8) -> u8x16 {
    block.simd_eq(u8x16::splat(byte))
}

/// The number of bytes before the first control character, or the whole length if there is none.
#[inline(always)]
pub(super) fn text_length(bytes: &[u8]) -> usize {
    let controls = |block| (in_range(block, 0, 0x1f) | equal_to(block, 0x7f)).to_bitmask();
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();
    for (index, block) in blocks.iter().enumerate() {
        let found = controls(u8x16::from_array(*block));
        if found != 0 {
            return index * BLOCK + found.trailing_zeros() as usize;
        }
    }
    blocks.len() * BLOCK + controls(first_block(rest)).trailing_zeros() as usize
}

/// Appends the letters, digits and `-` at the start of `bytes` in lower case, and returns their number.
#[inline(always)]
pub(super) fn append_lowered_name(mut bytes: &[u8], output: &mut Vec<u8>) -> usize {
    let start = output.len();
    loop {
        let block = first_block(bytes);
        let lowered = block | in_range(block, b'A', b'Z') & u8x16::splat(b'a' - b'A');
        let in_name = in_range(lowered, b'a', b'z') | in_range(block, b'0', b'9') | equal_to(block, b'-');
        let length = in_name.to_bitmask().trailing_ones() as usize;
        let end = output.len() + length;
        // A whole block is cheaper to copy than a part of it.
        output.extend_from_slice(&lowered.to_array());
        if length < BLOCK {
            output.truncate(end);
            return end - start;
        }
        bytes = bytes.get(BLOCK..).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::sanitize::normal_form::is_lowered;

    use super::*;

    /// Every byte at every position, in texts that end inside a block and at its end.
    fn texts() -> impl Iterator<Item = Vec<u8>> {
        let positions = [1, 15, 16, 17, 32, 35].into_iter().flat_map(|length| (0..length).map(move |at| (length, at)));
        positions.flat_map(|(length, at)| {
            (0..=u8::MAX).map(move |byte| Vec::from_iter((0..length).map(|it| if it == at { byte } else { b'N' })))
        })
    }

    #[test]
    fn a_text_ends_at_its_first_control_character() {
        for text in texts() {
            let expected = text.iter().take_while(|byte| !byte.is_ascii_control()).count();
            assert_eq!(text_length(&text), expected, "{text:?}");
        }
    }

    #[test]
    fn a_name_has_the_characters_that_the_sanitizer_allows() {
        for text in texts() {
            let mut name = text.to_ascii_lowercase();
            name.truncate(name.iter().take_while(|byte| **byte != 0 && is_lowered(&[**byte])).count());
            let mut output = b"KEPT".to_vec();
            assert_eq!(append_lowered_name(&text, &mut output), name.len(), "{text:?}");
            assert_eq!(output, [b"KEPT", &name[..]].concat());
        }
    }
}
