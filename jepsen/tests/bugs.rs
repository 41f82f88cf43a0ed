//! Applies the patches in `bugs` to the sources as they are. Each is a bug that `jepsen` must find.
//! Even small changes break some, so the gate checks this, and `cargo test` does not.

use std::fs;
use std::path::Path;

#[test]
#[ignore = "only in the gate"]
fn every_patch_with_a_bug_applies_to_the_sources() {
    let jepsen = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut patches = 0;
    for entry in fs::read_dir(jepsen.join("bugs")).expect("the folder is there") {
        let path = entry.expect("the folder can be read").path();
        if path
            .extension()
            .is_none_or(|extension| extension != "patch")
        {
            continue;
        }
        patches += 1;
        let patch = fs::read_to_string(&path).expect("a patch is text");
        let name = path.display();
        let has_run = ["\nFaults: ", "\nSimulation:", "\nTests: "]
            .iter()
            .any(|line| patch.contains(line));
        assert!(has_run, "{name} names no run that finds it");
        let hunks = hunks(&patch);
        assert!(!hunks.is_empty(), "{name} changes nothing");
        for (file, old) in hunks {
            let source = fs::read_to_string(jepsen.join("..").join(&file)).unwrap_or_default();
            let places = source.matches(&old).count();
            assert_eq!(
                places, 1,
                "{name} does not apply to one place in {file}:\n{old}"
            );
        }
    }
    assert!(patches > 0);
}

/// Returns the file of each hunk and the lines that the hunk replaces.
fn hunks(patch: &str) -> Vec<(String, String)> {
    let mut file = "";
    let mut hunks: Vec<(String, String)> = Vec::new();
    for line in patch.lines() {
        if let Some(name) = line.strip_prefix("--- a/") {
            file = name;
        } else if line.starts_with("@@ ") {
            hunks.push((file.to_owned(), String::new()));
        } else if let Some(old) = line.strip_prefix([' ', '-'])
            && let Some((_, lines)) = hunks.last_mut()
        {
            lines.push_str(old);
            lines.push('\n');
        }
    }
    hunks
}
