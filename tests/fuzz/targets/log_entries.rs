//! Log entries: what can be read is written alike, and the lock table can apply it.
#![no_main]

use engine::lock_table::LockTable;
use libfuzzer_sys::fuzz_target;
use raft::EntryContent;
use raft::type_config::Payload;
use support::format_version::VERSION_MAX;

fuzz_target!(|input: &[u8]| {
    let Ok(entry) = EntryContent::decode(&Payload(input.to_vec().into())) else {
        return;
    };
    let again = EntryContent::decode(&entry.encode(VERSION_MAX));
    assert_eq!(again.expect("a node reads its own entries"), entry);
    // Whatever was read in a version can be written in it.
    assert_eq!(entry.encode(input[0]).0, input);
    if let EntryContent::Batch(batch) = entry {
        // A table without a cap would grant nothing. A small one is reached, too.
        let mut table = LockTable::new(8);
        // The second time it meets its own grants.
        for _ in 0..2 {
            assert_eq!(table.apply(&batch).outcomes.len(), batch.commands.len());
        }
        let copy = LockTable::decode(&table.image().encode(VERSION_MAX));
        let copy = copy.expect("a table reads its own snapshot");
        assert_eq!(copy.summary(), table.summary());
        assert_eq!(copy.held(), table.held());
    }
});
