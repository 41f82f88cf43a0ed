//! Reads a history, and joins each fault with its end.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::Path;

use super::event::{
    Call, Damage, Event, EventKind, NodeStatus, Probe, RegisterAccess, RunInfo, Sighting,
};
use super::level3::{OnceEvent, StickyEvent};
use super::level4::{JobEvent, JobReport, SlotEvent};
use super::name::Name;
use super::operation::{FaultPeriod, Grant, NEVER, Operation};
use super::sink::Record;
use crate::error::Error;

/// Everything that is judged. Times are in nanoseconds since the run began.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    pub info: RunInfo,
    /// In order of their calls.
    pub operations: Vec<Operation>,
    pub strays: Vec<Stray>,
    pub accesses: Vec<(u64, RegisterAccess)>,
    pub sightings: Vec<(u64, Sighting)>,
    pub probes: Vec<(u64, Probe)>,
    pub sticky: Vec<(u64, StickyEvent)>,
    pub once: Vec<(u64, OnceEvent)>,
    pub slots: Vec<(u64, SlotEvent)>,
    pub jobs: Vec<(u64, JobEvent)>,
    pub job_reports: Vec<(u64, JobReport)>,
    /// When calls began that may take tokens, and are not among the operations.
    pub unlisted: Vec<u64>,
    /// When which clients vanished with their host.
    pub vanished: Vec<(u64, Range<u32>)>,
    pub faults: Vec<FaultPeriod>,
    pub leaders: Vec<(u64, Option<String>)>,
    pub statuses: Vec<(u64, NodeStatus)>,
    pub deaths: Vec<Death>,
    /// From when to when the clients' process stood still.
    pub stalls: Vec<(u64, u64)>,
    pub damages: Vec<DamagedNode>,
    /// Nodes that did not attend to one of their ports, from when and until when.
    pub unresponsive: Vec<(String, u64, u64)>,
    /// Snapshots of a leader that nodes have installed.
    pub snapshots_installed: u64,
    /// The tokens that an operator has moved the counter up to.
    pub token_floors: Vec<u64>,
    /// When all faults were taken back for good.
    pub healed: Option<u64>,
    /// The last event.
    pub end: u64,
}

/// A reply to no request.
#[derive(Clone, Debug, PartialEq)]
pub struct Stray {
    pub at: u64,
    pub session: u64,
    pub frame: String,
}

/// The end of a node that ended by itself.
#[derive(Clone, Debug, PartialEq)]
pub struct Death {
    pub at: u64,
    pub node: String,
    pub how: String,
}

/// A node whose data was damaged.
#[derive(Clone, Debug, PartialEq)]
pub struct DamagedNode {
    pub at: u64,
    pub node: String,
    pub damage: Damage,
}

impl History {
    /// Reads a file that a [`super::Recorder`] wrote.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let name = path.display();
        let failed = |error| Error::of(format!("reading {name}"), error);
        let mut reader = Reader::default();
        let mut file = BufReader::new(File::open(path).map_err(failed)?);
        let mut line = Vec::new();
        for number in 1_u64.. {
            line.clear();
            if file.read_until(b'\n', &mut line).map_err(failed)? == 0 {
                break;
            }
            let record = serde_json::from_slice(&line).map_err(|error| error.to_string());
            record
                .and_then(|record| reader.add(record))
                .map_err(|why| {
                    Error::of(
                        format!("line {number} of {name} is no record of a history"),
                        why,
                    )
                })?;
        }
        Ok(reader.history())
    }

    /// Makes a history of records that a [`super::Recorder`] wrote.
    pub fn of(records: Vec<Record>) -> Result<Self, Error> {
        let mut reader = Reader::default();
        for record in records {
            reader.add(record).map_err(Error)?;
        }
        Ok(reader.history())
    }

    /// Returns all grants, in order of their calls.
    pub fn grants(&self) -> impl Iterator<Item = Grant<'_>> {
        self.operations.iter().filter_map(Operation::grant)
    }

    /// Returns the first answer that proves that the cluster served level 2.
    pub fn first_claimed_grant(&self) -> Option<Grant<'_>> {
        let claimed = self.grants().filter(|grant| grant.terms.claim != 0);
        claimed.min_by_key(|grant| grant.op.ended)
    }

    /// Returns the operations of each key, in order of their calls.
    pub fn by_key(&self) -> BTreeMap<&str, Vec<&Operation>> {
        // Most of the time goes into finding the key, and a hash finds it sooner.
        let mut keys: HashMap<&str, Vec<&Operation>> = HashMap::new();
        for operation in &self.operations {
            let of_key = keys.entry(operation.call.key()).or_default();
            of_key.push(operation);
        }
        keys.into_iter().collect()
    }
}

/// A history of which some records are read.
#[derive(Default)]
struct Reader {
    history: History,
    /// Every name that was read.
    names: HashSet<Name>,
    /// The index of each fault, by its number.
    faults: BTreeMap<u64, usize>,
}

impl Reader {
    /// Adds the next record. An error says why it makes no sense where it stands.
    fn add(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Operation(operation) => self.add_operation(operation),
            Record::Event(event) => self.add_event(event),
        }
    }

    fn add_operation(&mut self, mut operation: Operation) -> Result<(), String> {
        if operation.ended < operation.called {
            return Err(format!("call {} ends before it began", operation.id));
        }
        match &mut operation.call {
            Call::Acquire { key, node, .. }
            | Call::Renew { key, node, .. }
            | Call::Withdraw { key, node, .. } => {
                self.keep_once(key);
                self.keep_once(node);
            }
            Call::Release { key, .. } => self.keep_once(key),
        }
        let last = match operation.ended {
            NEVER => operation.called,
            ended => ended,
        };
        self.history.end = self.history.end.max(last);
        self.history.operations.push(operation);
        Ok(())
    }

    /// Has equal names share their text.
    fn keep_once(&mut self, name: &mut Name) {
        match self.names.get(name) {
            Some(known) => *name = known.clone(),
            None => {
                self.names.insert(name.clone());
            }
        }
    }

    fn add_event(&mut self, event: Event) -> Result<(), String> {
        let at = event.at;
        let history = &mut self.history;
        history.end = history.end.max(at);
        match event.kind {
            EventKind::Run(info) => history.info = info,
            EventKind::Stray { session, frame } => {
                history.strays.push(Stray { at, session, frame });
            }
            EventKind::Store(access) => history.accesses.push((at, access)),
            EventKind::Saw(sighting) => history.sightings.push((at, sighting)),
            EventKind::Probe(probe) => history.probes.push((at, probe)),
            EventKind::Sticky(event) => history.sticky.push((at, event)),
            EventKind::Once(event) => history.once.push((at, event)),
            EventKind::Slot(event) => history.slots.push((at, event)),
            EventKind::Job(event) => history.jobs.push((at, event)),
            EventKind::Jobs(report) => history.job_reports.push((at, report)),
            EventKind::Unlisted => history.unlisted.push(at),
            EventKind::Vanished { clients } => history.vanished.push((at, clients)),
            EventKind::Began(begin) => {
                self.faults.insert(begin.fault, history.faults.len());
                history.faults.push(FaultPeriod {
                    began: at,
                    ended: u64::MAX,
                    begin,
                    end: None,
                });
            }
            EventKind::Ended(end) => {
                let index = self.faults.get(&end.fault);
                let index = *index.ok_or_else(|| format!("fault {} never began", end.fault))?;
                let fault = &mut history.faults[index];
                (fault.ended, fault.end) = (at, Some(end));
            }
            EventKind::Leader { node } => history.leaders.push((at, node)),
            EventKind::Status(status) => history.statuses.push((at, status)),
            EventKind::Died { node, how } => history.deaths.push(Death { at, node, how }),
            EventKind::Damaged { node, damage, .. } => {
                history.damages.push(DamagedNode { at, node, damage });
            }
            EventKind::Installed { snapshots, .. } => history.snapshots_installed += snapshots,
            EventKind::Stalled { late } => history.stalls.push((at.saturating_sub(late), at)),
            EventKind::Unresponsive { node, since } => history.unresponsive.push((node, since, at)),
            EventKind::TokenFloor { token } => history.token_floors.push(token),
            EventKind::Healed => history.healed = Some(at),
        }
        Ok(())
    }

    /// Returns what was read. Calls were written in order of their ends.
    fn history(mut self) -> History {
        let operations = &mut self.history.operations;
        operations.sort_unstable_by_key(|operation| (operation.called, operation.id));
        self.history
    }
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::super::{Answer, ClientKind, HistoryFile, Outcome, Recorder, Terms, UnknownReason};
    use super::*;

    fn acquire(key: &str) -> Call {
        Call::Acquire {
            key: key.into(),
            wait_s: 3,
            lease_s: 10,
            by: ClientKind::Raw,
            node: "10.0.0.1:5225".into(),
            session: 1,
            terms: Terms {
                limit: 3,
                claim: 4,
                attempt: 5,
                urgent: true,
            },
        }
    }

    #[test]
    fn what_is_written_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let info = RunInfo {
            seed: u64::MAX,
            ..RunInfo::default()
        };
        let file = HistoryFile::create(&path).unwrap();
        let recorder = Recorder::new(|| 5, file, info.clone());
        let call = acquire("k\u{1}\"");
        let open = recorder.invoke(8, call.clone());
        let op = recorder.invoke(7, call.clone());
        recorder.arrived(op);
        let token = u64::MAX - 1;
        let answer = Answer::Granted {
            token,
            valid_until: Some(5),
        };
        recorder.finish(op, Outcome::Ok(answer));
        recorder.write(EventKind::Healed);
        recorder.flush().unwrap();
        let history = History::read(&path).unwrap();
        assert_eq!(history.info, info);
        assert_eq!(history.healed, Some(0));
        let operation = &history.operations[1];
        assert_eq!((&operation.call, operation.client), (&call, 7));
        assert_eq!(operation.grant().unwrap().token, token);
        assert_eq!((operation.arrived, operation.ended), (Some(0), 0));
        // The one that was called first had no end.
        let expected = Operation::open(open, 8, call, 0);
        assert_eq!(history.operations[0], expected);
    }

    #[test]
    fn a_line_that_is_no_record_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let healed = r#"{"event":{"at":1,"kind":"healed"}}"#;
        let ended = r#"{"event":{"at":1,"kind":{"ended":{"fault":9,"evidence":0,"counted":""}}}}"#;
        for (text, complaint) in [
            (format!("{healed}\nnonsense\n"), "line 2"),
            (format!("{ended}\n"), "never began"),
        ] {
            std::fs::write(&path, text).unwrap();
            let error = History::read(&path).unwrap_err().to_string();
            assert!(error.contains(complaint), "{error}");
        }
    }

    #[test]
    fn a_call_without_an_end_is_open() {
        let history = HistoryBuilder::default().open("k", 10, 5).history();
        assert_eq!(
            history.operations[0].outcome,
            Outcome::Info(UnknownReason::Open)
        );
        assert_eq!(history.operations[0].ended, u64::MAX);
    }

    #[test]
    fn equal_names_share_their_text() {
        let call = |id| Operation::open(id, 1, acquire("k"), id);
        let records = vec![Record::Operation(call(2)), Record::Operation(call(1))];
        let history = History::of(records).unwrap();
        let keys: Vec<*const u8> = history
            .operations
            .iter()
            .map(|operation| operation.call.key().as_ptr())
            .collect();
        assert_eq!(keys[0], keys[1]);
        assert_eq!(history.operations[0].id, 1);
    }
}
