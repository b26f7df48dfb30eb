//! Lays out one update of `redlock top`: fitted to a terminal, or in the fixed columns that scripts read.

use std::io::{self, Write};

use crate::exit::printable;
use crate::layout::{cut_end, cut_middle, padding, width_of, wrap};

/// The space between two columns on a terminal.
const GAP: &str = "  ";
/// A column of text is not narrowed below this width.
const TEXT_WIDTH_MIN: usize = 9;

/// The contents of one update.
pub struct Screen {
    pub nodes: Vec<NodeRow>,
    pub notes: Vec<String>,
    /// The name, the number of holders, the number of waiters, a lock's age, and its holder.
    pub locks: Vec<[String; 5]>,
}

pub struct NodeRow {
    pub number: String,
    pub url: String,
    /// The round trip and the numbers of clients, watched keys and keys, or why the node has not answered.
    pub figures: Result<[String; 4], String>,
    /// The node may have more keys.
    pub has_more_keys: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    /// Aligned to the left, and shortened if the terminal is too narrow.
    Text,
    /// Aligned to the right.
    Figure,
}

impl Screen {
    pub fn print_for_scripts(&self, out: &mut impl Write) -> io::Result<()> {
        let width = self.nodes.iter().map(|node| node.url.len()).max().unwrap_or(0);
        writeln!(out, "{:<4} {:<width$} {:>10} {:>8} {:>8} {:>8}", "NODE", "URL", "RTT", "CLIENTS", "WATCHED", "KEYS")?;
        for node @ NodeRow { number, url, .. } in &self.nodes {
            write!(out, "{number:<4} {url:<width$} ")?;
            match &node.figures {
                Ok([rtt, clients, watched, keys]) => {
                    writeln!(out, "{rtt:>10} {clients:>8} {watched:>8} {keys:>8}{}", node.keys_suffix())?;
                }
                Err(error) => writeln!(out, "{error}")?,
            }
        }

        for note in &self.notes {
            writeln!(out, "\n{note}")?;
        }

        writeln!(out)?;
        for [name, held, waiting, age, holder] in self.lock_rows() {
            writeln!(out, "{name:<50} {held:>8} {waiting:>8} {age:>8}  {holder}")?;
        }
        Ok(())
    }

    /// Returns the text for a terminal. No line is wider than `width`.
    pub fn fit(&self, width: usize) -> String {
        let mut parts = vec![self.fit_nodes(width)];
        parts.extend(self.notes.iter().map(|note| wrap(note.split(' '), 0, width)));
        let columns = [Column::Text, Column::Figure, Column::Figure, Column::Figure, Column::Text];
        parts.push(fit_table(columns, &self.lock_rows(), width).join("\n"));

        parts.join("\n\n").lines().map(|line| cut_end(line, width) + "\n").collect()
    }

    fn fit_nodes(&self, width: usize) -> String {
        let mut rows = vec![["NODE", "URL", "RTT", "CLIENTS", "WATCHED", "KEYS"].map(str::to_owned)];
        for node in &self.nodes {
            let [rtt, clients, watched, keys] = node
                .figures
                .clone()
                .map(|[rtt, clients, watched, keys]| [rtt, clients, watched, keys + node.keys_suffix()])
                .unwrap_or_default();
            rows.push([node.number.clone(), node.url.clone(), rtt, clients, watched, keys]);
        }
        let columns = [Column::Text, Column::Text, Column::Figure, Column::Figure, Column::Figure, Column::Figure];
        let mut lines = fit_table(columns, &rows, width);

        // An error takes the place of the figures, and continues below them.
        for (line, node) in lines[1..].iter_mut().zip(&self.nodes) {
            if let Err(error) = &node.figures {
                let start = format!("{line} ");
                *line = wrap([start.as_str()].into_iter().chain(printable(error).split(' ')), 0, width);
            }
        }
        lines.join("\n")
    }

    fn lock_rows(&self) -> Vec<[String; 5]> {
        let heading = ["LOCKS", "HELD", "WAITING", "AGE", "HOLDER"].map(str::to_owned);
        [heading].into_iter().chain(self.locks.iter().cloned()).collect()
    }
}

impl NodeRow {
    fn keys_suffix(&self) -> &'static str {
        if self.has_more_keys { "+" } else { "" }
    }
}

/// Makes each column as wide as its contents, and then narrows the widest columns of text until the table fits.
fn fit_table<const N: usize>(columns: [Column; N], rows: &[[String; N]], width: usize) -> Vec<String> {
    let mut widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| width_of(&row[at])).max().unwrap_or(0).min(width));
    while widths.iter().sum::<usize>() + GAP.len() * (N - 1) > width {
        let narrowable = (0..N).filter(|&at| columns[at] == Column::Text && widths[at] > TEXT_WIDTH_MIN);
        let Some(widest) = narrowable.max_by_key(|&at| widths[at]) else { break };
        widths[widest] -= 1;
    }

    let line = |row: &[String; N]| {
        let cells: [String; N] = std::array::from_fn(|at| {
            let cell = cut_middle(&row[at], widths[at]);
            let padding = padding(&cell, widths[at]);
            if columns[at] == Column::Text { cell + &padding } else { padding + &cell }
        });
        cells.join(GAP).trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn screen() -> Screen {
        let node = |number: &str, figures| NodeRow {
            number: number.to_owned(),
            url: format!("redis://10.0.0.{number}:6379"),
            figures,
            has_more_keys: true,
        };
        Screen {
            nodes: vec![
                node("1", Ok(["0.07 ms", "4", "1", "2"].map(str::to_owned))),
                node("2", Err("no connection within 500 ms (see connect_timeout)".to_owned())),
            ],
            notes: vec!["The list may be incomplete, because each update searches only some of the keys.".to_owned()],
            locks: vec![
                ["orders/42", "1", "1", "9 s", "web-3:26653"].map(str::to_owned),
                ["注文/東京都千代田区丸の内一丁目/42", "1", "0", "3 h", "web-3:7"].map(str::to_owned),
            ],
        }
    }

    #[test]
    fn the_widest_column_gives_way_first() {
        let expected = "\
NODE  URL                RTT  CLIENTS  WATCHED  KEYS
1     redis:…1:6379  0.07 ms        4        1    2+
2     redis:…2:6379  no connection within 500 ms
  (see connect_timeout)

The list may be incomplete, because each update
  searches only some of the keys.

LOCKS                HELD  WAITING  AGE  HOLDER
orders/42               1        1  9 s  web-3:26653
注文/東京…一丁目/42     1        0  3 h  web-3:7
";
        assert_eq!(screen().fit(52), expected);
    }

    #[test]
    fn no_line_is_wider_than_the_terminal() {
        for width in 0..100 {
            let text = screen().fit(width);
            assert!(text.lines().all(|line| width_of(line) <= width), "{width}:\n{text}");
        }
    }

    #[test]
    fn scripts_get_fixed_columns() {
        let mut text = Vec::new();
        screen().print_for_scripts(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        for line in [
            "1    redis://10.0.0.1:6379    0.07 ms        4        1        2+",
            "2    redis://10.0.0.2:6379 no connection within 500 ms (see connect_timeout)",
            "orders/42                                                 1        1      9 s  web-3:26653",
        ] {
            assert!(text.lines().any(|printed| printed == line), "{text}");
        }
    }
}
