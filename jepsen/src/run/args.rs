//! The arguments of `jepsen run`, and the command that repeats a run.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};

use crate::nemesis::Fault;
use callers::Workload;

/// How long and how much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// One cluster
    Ci,
    /// Cluster after cluster, each with the next seed
    Full,
}

/// How clients connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tls {
    /// With TLS
    On,
    /// Without TLS
    Off,
}

/// The wishes for a run. The rest is drawn from the seed ([`super::draw`]).
#[derive(Args, Clone, Debug)]
pub(crate) struct RunArgs {
    /// How long and how much
    #[arg(long, value_enum, default_value = "ci")]
    pub(super) suite: Suite,
    /// How many nodes: 1, 3 or 5; the seed chooses 3 or 5 unless given
    #[arg(long, value_parser = node_count())]
    pub(super) nodes: Option<u16>,
    /// For how many minutes, 1 to 10000
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000), default_value = "5")]
    pub(super) minutes: u64,
    /// Repeats a run as far as processes allow; random unless given
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Which faults, with commas between them; as the seed decides unless given. `none`: no faults
    #[arg(long)]
    pub(super) faults: Option<FaultList>,
    /// Which workload; all at once unless given
    #[arg(long, value_enum)]
    pub(super) workload: Option<Workload>,
    /// Use of TLS by clients; as the seed decides unless given
    #[arg(long, value_enum)]
    pub(super) tls: Option<Tls>,
    /// Settings of the nodes by environment variable: NAME=VALUE, with commas between them. The
    /// seed decides some of the others
    #[arg(long)]
    pub(super) settings: Option<SettingList>,
    /// Others work on this machine, too: don't judge how long answers take while clients work
    #[arg(long)]
    pub(super) shared_machine: bool,
    /// The server's binary; built and found unless given
    #[arg(long)]
    pub(super) server: Option<PathBuf>,
    /// Where histories and verdicts go
    #[arg(long, default_value = "target/jepsen")]
    pub(super) out: PathBuf,
}

fn node_count() -> impl TypedValueParser<Value = u16> {
    PossibleValuesParser::new(["1", "3", "5"]).try_map(|count| count.parse::<u16>())
}

impl RunArgs {
    /// Returns the folder for what comes of the run.
    pub(super) fn folder(&self) -> PathBuf {
        self.out
            .join(format!("run-{}", self.seed.unwrap_or_default()))
    }

    /// Returns the arguments as they would be typed.
    pub(super) fn words(&self) -> Vec<String> {
        fn name(value: &impl ValueEnum) -> String {
            let value = value.to_possible_value().expect("no value is hidden");
            value.get_name().to_owned()
        }
        let path = |path: &PathBuf| path.display().to_string();
        let values = [
            ("--suite", Some(name(&self.suite))),
            ("--nodes", self.nodes.map(|nodes| nodes.to_string())),
            ("--minutes", Some(self.minutes.to_string())),
            ("--seed", self.seed.map(|seed| seed.to_string())),
            ("--faults", self.faults.as_ref().map(FaultList::to_string)),
            ("--workload", self.workload.as_ref().map(name)),
            ("--tls", self.tls.as_ref().map(name)),
            (
                "--settings",
                self.settings.as_ref().map(SettingList::to_string),
            ),
            ("--server", self.server.as_ref().map(path)),
            ("--out", Some(path(&self.out))),
        ];
        let given = values
            .into_iter()
            .filter_map(|(flag, value)| Some([flag.to_owned(), value?]));
        let shared = self.shared_machine.then(|| "--shared-machine".to_owned());
        std::iter::once("run".to_owned())
            .chain(given.flatten())
            .chain(shared)
            .collect()
    }

    /// Returns the command that repeats the run, on another machine as well.
    pub(super) fn repeat(&self) -> String {
        let portable = Self {
            server: None,
            ..self.clone()
        };
        let words = portable.words().join(" ");
        format!("cargo run --release -p jepsen -- {words}")
    }
}

/// The faults that were asked for by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FaultList(pub(super) Vec<Fault>);

/// The name of an empty list.
const NO_FAULTS: &str = "none";

impl FromStr for FaultList {
    type Err = String;

    fn from_str(names: &str) -> Result<Self, String> {
        if names == NO_FAULTS {
            return Ok(Self(Vec::new()));
        }
        let fault = |name| {
            Fault::from_str(name, false).map_err(|_| {
                let known: Vec<String> = Fault::value_variants().iter().map(|f| f.name()).collect();
                format!("no such fault: {name}; there are {}", known.join(", "))
            })
        };
        let faults: Result<Vec<Fault>, String> = names.split(',').map(fault).collect();
        faults.map(Self)
    }
}

impl fmt::Display for FaultList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str(NO_FAULTS);
        }
        let names: Vec<String> = self.0.iter().map(|fault| fault.name()).collect();
        f.write_str(&names.join(","))
    }
}

/// Settings of the nodes, by environment variable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SettingList(pub(super) BTreeMap<String, String>);

impl FromStr for SettingList {
    type Err = String;

    fn from_str(list: &str) -> Result<Self, String> {
        let setting = |setting: &str| match setting.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => Err(format!("not of the form NAME=VALUE: {setting}")),
        };
        let settings: Result<_, String> = list.split(',').map(setting).collect();
        settings.map(Self)
    }
}

impl fmt::Display for SettingList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = self.0.iter();
        let settings: Vec<String> = settings
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        f.write_str(&settings.join(","))
    }
}

/// Reads a command line without the program's name.
#[cfg(test)]
pub(super) fn parse(line: &str) -> Result<RunArgs, String> {
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RunArgs,
    }
    let words = line.split_whitespace();
    match Line::try_parse_from(std::iter::once("jepsen").chain(words)) {
        Ok(line) => Ok(line.args),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_a_list_by_name() {
        let args = parse("--faults kill,partition-one-way --nodes 5 --seed 7").unwrap();
        let faults = FaultList(vec![Fault::Kill, Fault::PartitionOneWay]);
        assert_eq!(args.faults, Some(faults));
        assert_eq!((args.nodes, args.seed), (Some(5), Some(7)));
        let none = parse("--faults none").unwrap().faults;
        assert_eq!(none, Some(FaultList(Vec::new())));
    }

    #[test]
    fn a_bad_value_is_named_with_its_flag() {
        for (line, value, flag) in [
            ("--faults flood", "flood", "--faults"),
            ("--nodes 4", "4", "--nodes"),
            ("--settings A=1,B", "B", "--settings"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(value) && error.contains(flag), "{error}");
        }
    }

    #[test]
    fn the_command_that_repeats_a_run_names_everything_but_the_binary() {
        let line = "--seed 8 --nodes 5 --faults none --settings B=2,A=1 --server x";
        let args = parse(line).unwrap();
        let expected = "cargo run --release -p jepsen -- run --suite ci --nodes 5 --minutes 5 \
                        --seed 8 --faults none --settings A=1,B=2 --out target/jepsen";
        assert_eq!(args.repeat(), expected);
        let words = args.repeat();
        let (_, again) = words.split_once(" run --suite").unwrap();
        let again = parse(&format!("--suite{again}")).unwrap();
        assert_eq!(again.repeat(), args.repeat());
    }
}
