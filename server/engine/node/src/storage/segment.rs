//! Reads a log segment through a small window, because a whole one takes many megabytes.

use std::io;

use super::directory::Directory;
use super::records::{HEADER_BYTES, Header, encode_closing};
use crate::formats_gen::{SECTOR_BYTES, SEGMENT_PREFIX};

const WINDOW_BYTES: usize = 16 * SECTOR_BYTES;
static ZEROS: [u8; WINDOW_BYTES] = [0; WINDOW_BYTES];

pub fn segment_name(segment: u64) -> String {
    format!("{SEGMENT_PREFIX}{segment:012}")
}

pub struct Segment<'a> {
    pub number: u64,
    /// The file's size in bytes.
    pub size: usize,
    directory: &'a dyn Directory,
    name: String,
    window: Vec<u8>,
    /// The offset of `window` in the file. After a failed read it is `size`, so that the window
    /// matches no request.
    window_at: usize,
}

impl<'a> Segment<'a> {
    pub fn open(directory: &'a dyn Directory, number: u64) -> io::Result<Self> {
        let name = segment_name(number);
        Ok(Segment {
            number,
            size: directory.size(&name)?,
            directory,
            name,
            window: Vec::new(),
            window_at: 0,
        })
    }

    /// Return the bytes from `begin` to `end`, or to the end of the file. The window grows to hold
    /// them.
    pub fn bytes(&mut self, begin: usize, end: usize) -> io::Result<&[u8]> {
        let end = end.min(self.size);
        if begin >= end {
            return Ok(&[]);
        }
        if begin < self.window_at || end > self.window_at + self.window.len() {
            self.window_at = begin;
            self.window
                .resize(end.max(begin + WINDOW_BYTES).min(self.size) - begin, 0);
            self.directory
                .read_at(&self.name, begin, &mut self.window)
                .inspect_err(|_| self.window_at = self.size)?;
        }
        Ok(&self.window[begin - self.window_at..end - self.window_at])
    }

    pub fn header(&mut self, offset: usize, log_id: u64) -> io::Result<Option<Header>> {
        let number = self.number;
        Ok(Header::decode(
            self.bytes(offset, offset + HEADER_BYTES)?,
            offset,
            log_id,
            number,
        ))
    }

    /// Return the start of each window, from the last one to the first.
    fn windows_backwards(&self) -> impl Iterator<Item = usize> + use<> {
        (0..self.size).step_by(WINDOW_BYTES).rev()
    }

    /// Return the last valid header, whatever lies before it.
    pub fn last_header(&mut self, log_id: u64) -> io::Result<Option<Header>> {
        for begin in self.windows_backwards() {
            let number = self.number;
            let mut sectors = self
                .bytes(begin, begin + WINDOW_BYTES)?
                .chunks(SECTOR_BYTES)
                .enumerate()
                .rev();
            let found = sectors.find_map(|(at, data)| {
                Header::decode(data, begin + at * SECTOR_BYTES, log_id, number)
            });
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Return the offset after the last byte that isn't zero, or `from` if that is further on.
    pub fn end_of_data(&mut self, from: usize) -> io::Result<usize> {
        for begin in self
            .windows_backwards()
            .take_while(|begin| begin + WINDOW_BYTES > from)
        {
            let data = self.bytes(begin, begin + WINDOW_BYTES)?;
            // Unlike a search, a comparison is vectorised at every level of optimisation.
            if !ZEROS.starts_with(data) {
                let last = data.iter().rposition(|&byte| byte != 0);
                let length = last.map_or(0, |last| last + 1);
                return Ok(from.max(begin + length));
            }
        }
        Ok(from)
    }

    /// Whether the segment has a closing marker, which means that another one follows.
    pub fn is_closed(&mut self, log_id: u64) -> io::Result<bool> {
        let closing = encode_closing(log_id, self.number);
        Ok(self.bytes(self.size.saturating_sub(SECTOR_BYTES), self.size)? == closing)
    }
}
