//! Clients that know everything about the log but its salts, and make their keys of later records.
//!
//! The test fills all files of the log with such bytes, purges them and uses them again. Then it
//! ends the log, in the second life of a file, exactly where a forged record with the expected
//! sequence number begins, and does so at many places. The log must then have exactly what was
//! written to it.
//!
//! A write fills its last block with padding, so the test puts the forged record back. It would
//! stay behind a write that ends with a block, and in the log of an earlier release.

use support::format_version::VERSION_MIN;

use super::full_disk::{fill_segment, on_full_disk, purge_all_but_one};
use super::single_writes::{End, SingleWrites};
use super::*;
use crate::wal::Op;
use crate::wal::record::{self, HEADER_BYTES, RecordHeader};
use crate::wal::salt::Salt;

/// Number of segments that use every file of the log.
const FILLED: u64 = SPARE_SEGMENTS as u64 + 2;
/// Number of places in a recycled segment at which the log ends.
const ENDS: u64 = 20;

/// Fills a segment with each of `contents`, purges them, and ends in a file that is used again,
/// after `entries` small entries.
fn recycle(contents: &[Vec<u8>], entries: u64) -> SingleWrites {
    let mut log = on_full_disk();
    for content in contents {
        log.append(content.clone());
    }
    purge_all_but_one(&mut log);
    fill_segment(&mut log);
    // Too long for the rest of that segment.
    log.append(vec![0; 3_000]);
    for _ in 0..entries {
        log.append(vec![1; 100]);
    }
    assert_eq!(log.end().segment, FILLED + 2);
    log
}

/// Makes entries that fill a segment each and have `forged` records at the given places in it.
fn contents(forged: &[(End, Vec<u8>)]) -> Vec<Vec<u8>> {
    let mut log = on_full_disk();
    let content = |index| {
        fill_segment(&mut log);
        let position = log.wal.live().index.position(index).unwrap();
        assert_eq!(position.segment, index + 1);
        let start = position.offset as usize + HEADER_BYTES + 8;
        let mut content = vec![0; position.bytes as usize];
        for (end, record) in forged {
            let at = end.offset - start;
            content[at..at + record.len()].copy_from_slice(record);
        }
        content
    };
    (0..FILLED).map(content).collect()
}

/// Makes the operation that is to pass as one of the log's at this place.
type Forge<'a> = &'a dyn Fn(&End) -> Op;

#[test]
fn records_that_a_client_forged_are_never_believed() {
    let harmless = contents(&[]);
    let ends: Vec<_> = (0..ENDS)
        .map(|entries| recycle(&harmless, entries).end())
        .collect();
    let entry = |end: &End| Op::Entry {
        // The index of the first entry after this end.
        index: FILLED + 2 + ends.iter().position(|other| other == end).unwrap() as u64,
        bytes: b"forged".to_vec(),
    };
    let truncate = |_: &End| Op::Truncate { next: FILLED };
    let forgeries: [(&str, Forge<'_>, u32); 3] = [
        ("an entry", &entry, 0),
        ("a truncation", &truncate, 0),
        ("a proof of lost records", &truncate, SEGMENT_BYTES_MIN),
    ];
    for (what, op, synced) in forgeries {
        let forged = ends.iter().map(|end| {
            let header = RecordHeader {
                // The only key that clients know.
                salt: Salt::HEAD,
                sequence: end.sequence,
                synced,
                version: VERSION_MIN,
            };
            let mut record = Vec::new();
            record::write_op(&mut record, header, &op(end));
            (*end, record)
        });
        let forged: Vec<_> = forged.collect();
        let contents = contents(&forged);
        for (entries, (end, record)) in (0..).zip(&forged) {
            let log = recycle(&contents, entries);
            let file = log.disk.open(&segment::name(end.segment)).unwrap();
            file.write_at(end.offset as u64, record).unwrap();
            let mut log = log.reopen();
            let found = Model::of(&log.wal);
            assert!(
                found == log.model,
                "{what} at {end:?}: entries to {}",
                found.next
            );
            let behind = &log.segment(end.segment)[end.offset + 8..];
            assert!(behind.iter().any(|byte| *byte != 0), "the file was used");
            log.append(b"more".to_vec());
            let log = log.reopen();
            assert!(Model::of(&log.wal) == log.model, "{what} at {end:?}, later");
        }
    }
}
