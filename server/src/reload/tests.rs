//! Tests a watched file, one poll at a time.

use std::fs;

use tempfile::NamedTempFile;

use super::Occasion::{Signal, Timer};
use super::*;

/// Watches a file that holds "old". Its value is its text, which must not be "wrong". A writer
/// overtakes the reading of "overtaken".
fn watched() -> (NamedTempFile, WatchedFiles, Reloadable<String>) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, "old\n").unwrap();
    let path = file.path().to_owned();
    let load = move || {
        if fs::read(&path).unwrap() == b"overtaken\n" {
            fs::write(&path, "ha").unwrap();
        }
        match fs::read_to_string(&path).unwrap().trim() {
            "wrong" => Err("it is wrong".to_owned()),
            text => Ok(Loaded {
                value: text.to_owned(),
                certificates: Vec::new(),
                warnings: Vec::new(),
            }),
        }
    };
    let paths = vec![file.path().to_owned()];
    let (files, value) = WatchedFiles::load("FILE".into(), paths, load).unwrap();
    (file, files, value)
}

#[test]
fn a_change_counts_at_the_second_look_or_on_a_signal() {
    let (file, mut files, value) = watched();
    fs::write(&file, "new\n").unwrap();
    let looks = [Timer; 3].map(|occasion| files.look(occasion));
    assert_eq!(looks, [None, Some(Ok(())), None]);
    assert_eq!(*value.get(), "new");
    fs::write(&file, "newer\n").unwrap();
    assert_eq!(files.look(Signal), Some(Ok(())));
    assert_eq!(*value.get(), "newer");
}

#[test]
fn a_wrong_half_written_or_missing_file_keeps_the_value_and_is_told_once() {
    let (file, mut files, value) = watched();
    for (content, reason) in [
        (Some("wrong\n"), "it is wrong"),
        (Some("ne"), "half-written"),
        (Some(""), "half-written"),
        (None, "is gone"),
        (Some("overtaken\n"), "half-written"),
    ] {
        match content {
            Some(content) => fs::write(&file, content).unwrap(),
            None => fs::remove_file(&file).unwrap(),
        }
        let told: Vec<_> = (0..9).filter_map(|_| files.look(Timer)).collect();
        assert!(
            matches!(&told[..], [Err(line)] if line.contains(reason)),
            "{told:?}"
        );
        assert_eq!(files.look(Signal).as_ref(), told.first());
        assert_eq!((value.get().as_str(), files.is_refused()), ("old", true));
    }
    fs::write(&file, "old\n").unwrap();
    assert_eq!([files.look(Timer), files.look(Timer)], [None, Some(Ok(()))]);
    assert!(!files.is_refused());
}
