//! Programs against the Rust API of each release still compile, and run against today's server.

/// Declares the test of the program in this file.
macro_rules! program {
    ($name:ident, $file:tt) => {
        #[path = $file]
        #[allow(deprecated, clippy::all, reason = "a released program never changes")]
        mod $name;

        #[test]
        fn $name() {
            $name::run(&crate::harness::Server::single(&[]).address);
        }
    };
}

program!(unreleased, "program.rs");
program!(commit_bf08901, "fixtures/bf08901/program.rs");
program!(commit_5f3f836, "fixtures/5f3f836/program.rs");
program!(commit_f291808, "fixtures/f291808/program.rs");
program!(
    commit_f291808_maximum_hold,
    "fixtures/f291808/maximum_hold.rs"
);
program!(commit_bae2010, "fixtures/bae2010/program.rs");
program!(commit_4cd49f37, "fixtures/4cd49f37/program.rs");
program!(commit_3a0f44d7, "fixtures/3a0f44d7/program.rs");
program!(commit_08c43209, "fixtures/08c43209/program.rs");
program!(commit_440e5ff7, "fixtures/440e5ff7/program.rs");
program!(commit_ba1e580a, "fixtures/ba1e580a/program.rs");
program!(commit_b916e669, "fixtures/b916e669/program.rs");
program!(commit_94906df2, "fixtures/94906df2/program.rs");
program!(commit_10ae02e1, "fixtures/10ae02e1/program.rs");
program!(commit_5adcbbae, "fixtures/5adcbbae/program.rs");
program!(commit_4625e781, "fixtures/4625e781/program.rs");
program!(commit_b463f570, "fixtures/b463f570/program.rs");
