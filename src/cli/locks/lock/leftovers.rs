//! The processes that outlasted a command, and the messages about them.
//!
//! Only the names of their programs are shown, because arguments may contain secrets.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::str::FromStr;

use super::process_table::Process;

/// The maximum number of programs that a message names.
const NAMES_MAX: usize = 8;

/// A summary of some processes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leftovers {
    pub(super) count: usize,
    /// Their programs, quoted and on one line.
    names: String,
}

impl Leftovers {
    pub(super) fn new(processes: &[Process]) -> Self {
        let all: BTreeSet<_> = processes.iter().map(|process| &process.name).collect();
        let shown = all.iter().take(NAMES_MAX).map(|name| format!("{name:?}"));
        let more = (all.len() > NAMES_MAX).then(|| "...".to_owned());
        Self {
            count: processes.len(),
            names: shown.chain(more).collect::<Vec<_>>().join(", "),
        }
    }

    /// Reports that a shutdown waits for them.
    pub(super) fn report_awaited(&self) {
        complain!(
            "the command has ended, but the lock stays held while these programs shut down: {}. A \
             second TERM ends them",
            self.names
        );
    }

    /// Reports that they were killed. After a signal, `setsid -w` would not have saved them.
    pub(super) fn report_killed(&self, is_interrupted: bool) {
        let advice = match is_interrupted {
            true => "raise --kill-after if it needs more time to clean up",
            false => {
                "let it wait for its children, or raise --kill-after. If they are meant to stay, \
                 run the job as `setsid -w JOB`"
            }
        };
        if let Some(them) = self.describe() {
            complain!("killed {them}, so its work may be incomplete: {advice}");
        }
    }

    /// Reports that they could not be killed.
    pub(super) fn report_surviving(&self) {
        if let Some(them) = self.describe() {
            complain!(
                "not permitted to kill {them}, so its work continues without the lock: if the \
                 command uses sudo, put sudo in front of ticketing instead"
            );
        }
    }

    fn describe(&self) -> Option<String> {
        let Self { count, names } = self;
        let plural = if *count > 1 { "es" } else { "" };
        (*count > 0)
            .then(|| format!("{count} process{plural} that the command left running ({names})"))
    }
}

/// As a message of the supervisor, or a field of its report.
impl Display for Leftovers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.count, self.names)
    }
}

impl FromStr for Leftovers {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (count, names) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            count: count.parse().map_err(drop)?,
            names: names.to_owned(),
        })
    }
}
