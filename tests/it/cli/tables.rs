//! The tables of `locks` and `history` on a terminal of 80 columns, and in a pipe.

use super::{Running, ran, result_of};
use crate::harness::Server;
use crate::harness::process::{detached_shell, on_terminal};

const LABEL: &str = "billing@app-2.fra.example.net/nightly-invoices";

#[test]
fn a_terminal_gets_what_fits_and_a_pipe_gets_everything() {
    let server = Server::single(&[]);
    for (subcommand, words, code) in [
        ("acquire", "--lease 250 import/customers", 0),
        ("acquire", "--wait 1 import/customers", 75),
        (
            "once",
            "--id 2027-03-28T03:00Z --remember 1d backup -- false",
            1,
        ),
    ] {
        let words = format!("--label {LABEL} {words}");
        assert_eq!(ran(subcommand, &server.address, &words).0, code);
    }
    for (command, on_both, only_in_pipe) in [
        ("locks", "import/customers ", &["IDENTITY", LABEL][..]),
        ("history import/customers", "still held", &[LABEL]),
        ("history backup", "failed   exit 1", &["WAITED", LABEL]),
        ("history", "import/customers", &[]),
    ] {
        let line = format!("\"$0\" {command} --admin {}", server.admin);
        let mut terminal = Running::start(on_terminal(&format!("stty cols 80 rows 24; {line}")));
        assert_eq!(terminal.code(), 0);
        let (shown, piped) = (terminal.process.log(), result_of(detached_shell(&line)).1);
        let fits = |text: &str| text.lines().all(|line| line.chars().count() <= 80);
        assert!(fits(&shown) && !fits(&piped), "{shown}{piped}");
        assert!(
            shown.contains(on_both) && piped.contains(on_both),
            "{shown}"
        );
        for text in only_in_pipe {
            assert!(piped.contains(text) && !shown.contains(text), "{shown}");
        }
    }
}
