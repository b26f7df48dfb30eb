//! The scores of many runs, and the committed file that has them for every combination.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::{fs, io};

use crate::combination::Combination;
use crate::scores::{Score, Scores};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fleets/scores.txt");

const HEADER: &str = "\
# Written by `make fleets RECORD=1`. If a score gets worse, give the reason in the commit.
# Each score is the sum over all runs. After the slash follows the sum of the squares, which tells how much the runs differ.
";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub runs: u64,
    pub sums: Scores,
    pub squares: Scores,
}

impl Tally {
    pub fn of<'a>(runs: impl IntoIterator<Item = &'a Scores>) -> Tally {
        let mut tally = Tally::default();
        for scores in runs {
            tally.runs += 1;
            for score in Score::ALL {
                tally.sums[score] += scores[score];
                tally.squares[score] += scores[score].pow(2);
            }
        }
        tally
    }

    pub fn mean(&self, score: Score) -> f64 {
        self.sums[score] as f64 / self.runs as f64
    }
}

/// The tallies by the names of their combinations.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record(BTreeMap<String, Tally>);

impl Record {
    pub fn read() -> Result<Record, String> {
        match fs::read_to_string(FILE) {
            Ok(text) => Record::parse(&text).map_err(|line| format!("{FILE} has an invalid line: {line}")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
            Err(error) => Err(format!("{FILE}: {error}")),
        }
    }

    pub fn write(&self) -> Result<(), String> {
        fs::write(FILE, self.text()).map_err(|error| format!("{FILE}: {error}"))
    }

    pub fn get(&self, combination: &Combination) -> Option<Tally> {
        self.0.get(&combination.to_string()).copied()
    }

    pub fn set(&mut self, combination: &Combination, tally: Tally) {
        self.0.insert(combination.to_string(), tally);
    }

    /// Fails with the first invalid line.
    fn parse(text: &str) -> Result<Record, &str> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.map(|line| parse_line(line).ok_or(line)).collect::<Result<_, _>>().map(Record)
    }

    /// Leaves out the combinations that no longer exist.
    fn text(&self) -> String {
        let mut text = format!("{HEADER}# combination runs {}\n", Score::ALL.map(Score::name).join(" "));
        for combination in Combination::all() {
            let Some(Tally { runs, sums, squares }) = self.get(&combination) else { continue };
            let cells = Score::ALL.map(|score| match sums[score] {
                0 => "0".to_owned(),
                sum => format!("{sum}/{}", squares[score]),
            });
            writeln!(text, "{combination} {runs} {}", cells.join(" ")).expect("a string has room");
        }
        text
    }
}

fn parse_line(line: &str) -> Option<(String, Tally)> {
    let mut words = line.split(' ');
    let name = words.next()?;
    let mut tally = Tally { runs: words.next()?.parse().ok().filter(|&runs| runs > 0)?, ..Tally::default() };
    for score in Score::ALL {
        let cell = words.next()?;
        let (sum, squares) = if cell == "0" { ("0", "0") } else { cell.split_once('/')? };
        tally.sums[score] = sum.parse().ok()?;
        tally.squares[score] = squares.parse().ok()?;
    }
    words.next().is_none().then(|| (name.to_owned(), tally))
}

#[test]
fn a_record_is_read_as_it_was_written() {
    let mut record = Record::default();
    let runs = [2, 5].map(|modulus| Scores(std::array::from_fn(|score| score as u64 % modulus)));
    record.set(&Combination::all()[3], Tally::of(&runs));
    let text = record.text();
    assert_eq!(Record::parse(&text), Ok(record));

    let others = " 0".repeat(Score::ALL.len() - 1);
    assert!(Record::parse(&format!("name 2 0{others}")).is_ok());
    for line in ["name 2", "name 0 0", "name 2 1", "name 2 0 0"].map(|start| format!("{start}{others}")) {
        assert_eq!(Record::parse(&line), Err(line.as_str()));
    }
}
