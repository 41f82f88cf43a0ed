//! A machine of a test's own: a network without any other host, and mounts and processes that end
//! with the test.
//!
//! The test runs itself again, inside of new namespaces (`unshare`, as root or with a user
//! namespace).

use std::process::Command;

/// Set for the run inside the namespaces.
const INSIDE_VARIABLE: &str = "TICKETING_TEST_INSIDE";

/// Runs `body` on a machine of its own. `test` is the name of the calling test, as the test runner
/// spells it.
pub(crate) fn on_own_machine(test: &str, body: impl FnOnce()) {
    if std::env::var_os(INSIDE_VARIABLE).is_some() {
        body();
    } else {
        run_inside(test);
    }
}

fn run_inside(test: &str) {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    let output = command
        .args(["--net", "--mount", "--pid", "--fork"])
        .args(["--kill-child", "--mount-proc"])
        .args(["sh", "-euc", r#"ip link set lo up; exec "$0" "$@""#])
        .arg(std::env::current_exe().expect("this binary has a path"))
        .args(["--exact", test, "--nocapture", "--include-ignored"])
        .env(INSIDE_VARIABLE, "1")
        .output()
        .expect("`unshare` is installed");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        output.status.success(),
        "inside, it failed: {}",
        output.status
    );
    let ran = String::from_utf8_lossy(&output.stdout).contains("1 passed");
    assert!(ran, "inside, nothing ran: is {test:?} the test's name?");
}
