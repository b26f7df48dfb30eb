//! Reads an input as a sequence of choices. After its end, every choice is the first one.

/// Reads choices from bytes.
pub struct Choices<'a> {
    bytes: &'a [u8],
}

impl<'a> Choices<'a> {
    /// Starts at the beginning.
    pub fn new(bytes: &'a [u8]) -> Choices<'a> {
        Choices { bytes }
    }

    /// Whether the input has ended.
    pub fn is_over(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        self.bytes.split_off_first().copied().unwrap_or_default()
    }

    /// One bit.
    pub fn flag(&mut self) -> bool {
        self.byte() & 1 != 0
    }

    /// An index in `0 .. end`.
    pub fn index(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    /// One of these values.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }
}
