//! Reads the big-endian fields and the checksums of the stored formats.

use std::fmt::Write;

pub const CRC_BYTES: usize = 4;

/// The bytes that are left to read. Each method returns None if there are too few.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (field, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(field)
    }

    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn bool(&mut self) -> Option<bool> {
        self.u8().map(|byte| byte != 0)
    }

    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    /// Read a size or an offset of 32 bits.
    pub fn size(&mut self) -> Option<usize> {
        self.u32()?.try_into().ok()
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }
}

/// Continue the CRC `before` over `data`. A new CRC begins with 0.
pub fn crc32(data: &[u8], before: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(data);
    hasher.finalize()
}

pub fn with_crc(mut body: Vec<u8>) -> Vec<u8> {
    body.extend(crc32(&body, 0).to_be_bytes());
    body
}

/// Return the bytes before the CRC at the end, or None if that doesn't match.
pub fn without_crc(data: &[u8]) -> Option<&[u8]> {
    let (body, crc) = data.split_last_chunk()?;
    (crc32(body, 0) == u32::from_be_bytes(*crc)).then_some(body)
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        _ = write!(text, "{byte:02x}");
        text
    })
}
