//! Prints the doctor's report. Prose is wrapped on a terminal, but commands and piped output never are.

use std::io::{self, StdoutLock, Write as _};

use crate::layout::{terminal_width, wrap};

/// Encloses a command in the text of a cure, so that no line ends inside it. This mark is not printed.
pub const COMMAND_MARK: char = '`';

pub struct Report {
    out: StdoutLock<'static>,
    width: usize,
}

impl Report {
    pub fn on_stdout() -> Report {
        let out = io::stdout().lock();
        let width = terminal_width(&out).unwrap_or(usize::MAX);
        Report { out, width }
    }

    /// Prints a line as it is, however long it is.
    pub fn verbatim(&mut self, indent: usize, line: &str) -> io::Result<()> {
        writeln!(self.out, "{:indent$}{line}", "")
    }

    pub fn prose(&mut self, indent: usize, text: &str) -> io::Result<()> {
        writeln!(self.out, "{}", wrap(text.split(' '), indent, self.width))
    }

    /// Prints prose that may have commands between [`COMMAND_MARK`]s.
    pub fn advice(&mut self, indent: usize, text: &str) -> io::Result<()> {
        let mut is_in_command = false;
        let words = text.split(|character| {
            is_in_command ^= character == COMMAND_MARK;
            character == ' ' && !is_in_command
        });
        let words: Vec<String> = words.map(|word| word.replace(COMMAND_MARK, "")).collect();
        writeln!(self.out, "{}", wrap(words.iter().map(String::as_str), indent, self.width))
    }
}
