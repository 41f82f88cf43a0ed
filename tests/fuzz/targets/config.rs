//! Settings: any values are accepted, or refused in one line.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ticketing_server::config::{Config, Setting, Source};

// The input has lines like `SERVER_PORT=5225`.
fuzz_target!(|input: &[u8]| {
    let input = String::from_utf8_lossy(input);
    let lookup = |setting: &Setting| {
        let mut given = input.lines().filter_map(|line| line.split_once('='));
        let (_, value) = given.find(|(name, _)| *name == setting.env)?;
        // The files of the machine are not for the fuzzer to open.
        let is_file = setting.placeholder() == "FILE";
        (!is_file).then(|| (Source::Environment, value.to_owned()))
    };
    if let Err(refusal) = Config::resolve(&lookup) {
        assert_eq!(refusal.to_string().lines().count(), 1, "{refusal}");
    }
});
