//! Commands that read the settings of the node on their machine. A script stands in for systemd.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use tempfile::TempDir;

use super::{code, result_of};
use crate::harness::certificates::{Authority, TlsFiles};
use crate::harness::own_machine::on_own_machine;
use crate::harness::process::binary;
use crate::harness::{Cluster, SETTLE, eventually, gate, http};

/// Runs a subcommand on a machine whose unit has an environment file with `settings`.
fn run_beside_unit(settings: &str, arguments: &[&str]) -> (i32, String, String) {
    let dir = TempDir::new().expect("a folder can be made");
    let (file, systemctl) = (dir.path().join("node.env"), dir.path().join("systemctl"));
    fs::write(&file, settings).expect("it can be written");
    let script = format!(
        "#!/bin/sh\necho LoadState=loaded\necho 'EnvironmentFiles={} (ignore_errors=yes)'\n",
        file.display()
    );
    // A child that another test forks could inherit a descriptor that is open for writing, and the
    // script would then be busy. So a process of its own writes it.
    let mut write = Command::new("sh");
    write.args(["-c", r#"printf %s "$0" >"$1""#, &script]);
    assert!(write.arg(&systemctl).status().expect("it starts").success());
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).expect("it exists");
    let mut command = binary();
    command.args(arguments).env_remove("ADMIN_BIND");
    command.env("PATH", dir.path());
    result_of(command)
}

#[test]
fn config_check_refuses_a_line_that_was_copied_from_the_unit() {
    let check = |settings| run_beside_unit(settings, &["config", "check"]);
    let (code, _, errors) = check("# HTTP\nEnvironment=HTTP_BIND=127.0.0.1:8225\n");
    assert_eq!(code, code::USAGE, "{errors}");
    assert!(errors.contains("node.env, line 2: "), "{errors}");
    assert!(errors.contains("Write HTTP_BIND=VALUE"), "{errors}");

    let (code, shown, errors) = check("Environment=production\nHTTP_BIND=127.0.0.1:8225\n");
    assert_eq!(code, 0, "{errors}");
    assert!(shown.contains("node.env"), "{shown}");
}

#[test]
#[ignore = "needs iproute2 and namespaces"]
fn root_reaches_an_admin_port_with_tls_on_a_private_address() {
    let name = "cli::own_unit::root_reaches_an_admin_port_with_tls_on_a_private_address";
    on_own_machine(name, || {
        let mut ip = Command::new("ip");
        ip.args(["address", "add", "10.0.9.1/32", "dev", "lo"]);
        assert!(ip.status().unwrap().success());
        let (files, admin) = (TlsFiles::new(&Authority::new()), "10.0.9.1:7225");
        let mut cluster = Cluster::prepare(gate::shared(), 1, &files.for_clients());
        let mut settings = String::new();
        for (name, value) in [
            ("ADMIN_BIND", admin),
            ("ADMIN_TLS", "true"),
            ("ADMIN_TOKEN", "long-enough-beyond-loopback"),
        ] {
            cluster.nodes[0].set_variable(name, value);
            settings += &format!("{name}={value}\n");
        }
        cluster.nodes[0].start();
        eventually("`status` reports a healthy node", SETTLE, || {
            let (code, shown, errors) = run_beside_unit(&settings, &["status"]);
            eprintln!("{shown}{errors}");
            (code == 0).then_some(())
        });
        // A client that does not come from loopback still needs TLS.
        assert_eq!(http::get(admin, "/v1/status").status, 403);
    });
}
