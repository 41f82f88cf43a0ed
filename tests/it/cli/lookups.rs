//! A check for slips never holds up a job, and finds nothing if the file system gives no answer.

use rustix::process::Signal;

use super::Running;
use super::slips::Host;
use crate::harness::dead_mount::DeadMount;
use crate::harness::own_machine::on_own_machine;
use crate::harness::{SETTLE, eventually};

#[test]
#[ignore = "needs FUSE, iproute2 and namespaces"]
fn a_line_runs_unchecked_beside_a_dead_mount() {
    const TEST: &str = "cli::lookups::a_line_runs_unchecked_beside_a_dead_mount";
    on_own_machine(TEST, || {
        let host = Host::new();
        let _mounts = ["nfs", "nfs=1"].map(|name| DeadMount::at(&host.dir.path().join(name)));
        assert_eq!(host.run("\"$0\" once --id 1 job ./a.sh").0, 0);
        for (line, output) in [
            ("exec \"$0\" once --id 1 job -- nfs/job.sh", ""),
            ("exec \"$0\" once --id 1 job -- nfs=1/job.sh", ""),
            ("PATH=nfs:$PATH; exec \"$0\" lock -- job ./a.sh", "ran\n"),
        ] {
            assert_eq!(host.run(line), (0, output.into(), String::new()), "{line}");
        }
    });
}

/// Starts a line, and returns once its lookup in `nfs` can no longer be killed.
fn stuck(host: &Host, line: &str) -> (Running, DeadMount) {
    eventually("a lookup is caught in time", SETTLE, || {
        let mount = DeadMount::at(&host.dir.path().join("nfs"));
        let mut call = Running::start(host.shell(line));
        // On a busy machine, it may be given up first.
        let is_caught = eventually("it asks or gives up", SETTLE, || {
            let is_asking = mount.take_request().is_some();
            let has_continued = call.process.ended().is_some() || call.count("ready") > 0;
            (is_asking || has_continued).then_some(is_asking)
        });
        is_caught.then_some((call, mount))
    })
}

#[test]
#[ignore = "needs FUSE, iproute2 and namespaces"]
fn a_stuck_lookup_holds_up_no_exit_no_key_and_no_signal() {
    const TEST: &str = "cli::lookups::a_stuck_lookup_holds_up_no_exit_no_key_and_no_signal";
    on_own_machine(TEST, || {
        let host = Host::new();
        assert_eq!(host.run("\"$0\" once --id 1 job ./a.sh").0, 0);
        let skip = "\"$0\" once --id 1 job -- nfs/job.sh";

        // Like cron, the shell waits until no process has the output open.
        let (mut call, mount) = stuck(&host, &format!("out=$({skip} 2>&1) && test -z \"$out\""));
        assert_eq!(call.code(), 0);
        drop(mount);

        let (mut call, mount) = stuck(&host, &format!("exec \"$0\" lock --renew outer -- {skip}"));
        assert_eq!(call.code(), 0, "an enclosing lock ends too");
        drop(mount);

        // A stopped caller cannot release the key, so it must have done that before it asked.
        let (mut call, mount) = stuck(&host, &format!("exec {skip}"));
        if call.process.ended().is_none() {
            call.process.signal(Signal::STOP);
        }
        assert_eq!(
            host.run("\"$0\" once --id 2 --wait 5 job ./a.sh").1,
            "ran\n"
        );
        drop((mount, call));

        let work = "/bin/sh -c 'echo ready; exec /bin/sleep 600'";
        let line = format!("PATH=nfs; exec \"$0\" lock --wait 60 -- other {work}");
        let (mut call, _mount) = stuck(&host, &line);
        call.said("ready");
        call.process.signal(Signal::TERM);
        assert_eq!(call.code(), 143);
    });
}

#[test]
#[ignore = "needs strace"]
fn an_error_that_is_not_about_the_file_gives_no_warning() {
    let host = Host::new();
    assert_eq!(host.run("\"$0\" once --id 1 job ./a.sh").0, 0);
    // Old seccomp filters give the first.
    for error in ["EPERM", "EIO"] {
        let strace = format!("strace -f -o /dev/null -e inject=faccessat2:error={error}");
        let skip = host.run(&format!("exec {strace} \"$0\" once --id 1 job -- echo ran"));
        assert_eq!(skip, (0, String::new(), String::new()), "{error}");
    }
}
