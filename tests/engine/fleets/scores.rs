//! What a fleet can suffer in one run.

use std::ops::{Index, IndexMut};

use crate::causes::Cause;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Score {
    /// Pairs of holders that worked under one lock at the same time. For a semaphore, the holders beyond its limit.
    Overlaps,
    /// Overlaps of which neither holder was told, because no call reported a loss.
    Untold,
    /// Overlaps with none of the causes that the manual names.
    Unexplained,
    /// Locks whose holders were told of a loss during their work.
    Lost,
    /// Those of them that no other client had got by then.
    LostToNobody,
    /// Releases that failed after the work was done, and lock calls that failed although the run went on.
    Failed,
    /// Calls that reported a busy lock although it was free.
    FalseBusy,
    /// Runs of a scheduled job that no machine began, or with `once` finished.
    Missed,
    /// Runs of a scheduled job that more than one machine began, or with `once` finished.
    Repeated,
    /// For how long there were two holders.
    OverlapMs,
    /// The longest time for which a client wanted a lock that nobody held.
    OutOfReachMs,
    /// The longest time for which a waiting client got no turn, while later calls of other clients did.
    StarvedMs,
    /// The longest time by which a lock call returned after the end of its wait.
    OverrunMs,
}

impl Score {
    pub const ALL: [Score; 13] = [
        Score::Overlaps,
        Score::Untold,
        Score::Unexplained,
        Score::Lost,
        Score::LostToNobody,
        Score::Failed,
        Score::FalseBusy,
        Score::Missed,
        Score::Repeated,
        Score::OverlapMs,
        Score::OutOfReachMs,
        Score::StarvedMs,
        Score::OverrunMs,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Score::Overlaps => "overlaps",
            Score::Untold => "untold",
            Score::Unexplained => "unexplained",
            Score::Lost => "lost",
            Score::LostToNobody => "lost-to-nobody",
            Score::Failed => "failed",
            Score::FalseBusy => "false-busy",
            Score::Missed => "missed",
            Score::Repeated => "repeated",
            Score::OverlapMs => "overlap-ms",
            Score::OutOfReachMs => "out-of-reach-ms",
            Score::StarvedMs => "starved-ms",
            Score::OverrunMs => "overrun-ms",
        }
    }

    pub fn is_time(self) -> bool {
        matches!(self, Score::OverlapMs | Score::OutOfReachMs | Score::StarvedMs | Score::OverrunMs)
    }
}

/// One value for each score.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scores(pub [u64; Score::ALL.len()]);

impl Index<Score> for Scores {
    type Output = u64;

    fn index(&self, score: Score) -> &u64 {
        &self.0[score as usize]
    }
}

impl IndexMut<Score> for Scores {
    fn index_mut(&mut self, score: Score) -> &mut u64 {
        &mut self.0[score as usize]
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub scores: Scores,
    /// One for each overlap and each lost lock.
    pub causes: Vec<Cause>,
    pub holds: u64,
    /// The sum of all times at which calls were answered. If two runs agree in it, they are almost certainly the same.
    pub fingerprint: u64,
}
