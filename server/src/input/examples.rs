//! Runs the examples that the client libraries run too, through the command line's readers.

use percent_encoding::percent_decode_str;

use super::{secrets, value};

const EXAMPLES: &str = include_str!("../../../clients/input-examples.txt");

fn read(kind: &str, input: &[u8]) -> Option<Vec<u8>> {
    let first = |read: Result<secrets::Secrets, _>| Some(read.ok()?.found.remove(0).clean.0);
    let text = String::from_utf8_lossy(input);
    match kind {
        "token-file" => {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, input).unwrap();
            first(secrets::read(None, Some(file.path())))
        }
        "token" => first(secrets::read(Some(("TOKEN", input)), None)),
        "addresses" => Some(Vec::from_iter(value::list(&text)).join(",").into()),
        "switch" => Some(value::switch(&text).ok()?.to_string().into()),
        _ => panic!("{kind} is no kind of example"),
    }
}

#[test]
fn every_shared_example_is_read_as_it_says() {
    let lines = Vec::from_iter(EXAMPLES.lines().filter(|line| !line.starts_with('#')));
    assert!(lines.len() > 50);
    for line in lines {
        let words = Vec::from_iter(line.split(' '));
        let bytes = |word| Vec::from_iter(percent_decode_str(word));
        let expected = (words[2] != "-").then(|| bytes(words[2]));
        assert_eq!(read(words[0], &bytes(words[1])), expected, "{line}");
    }
}
