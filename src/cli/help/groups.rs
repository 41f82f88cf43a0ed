//! The list of commands in the help of the program itself.

use clap::Command;

/// The headings and their commands. `-h` describes only the first group.
const GROUPS: [(&str, &str); 5] = [
    ("Everyday", "once lock jobs history locks status dev"),
    ("Lock", "acquire renew release watch inspect"),
    (
        "Cluster",
        "init serve bootstrap config top health members leader",
    ),
    ("Recovery", "snapshot data recover"),
    ("Other", "bench conformance completions man"),
];

const TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}{after-help}";

const EXAMPLE: &str = "Example, after `ticketing dev` in another shell:\n  \
                       ticketing once --per 1d demo -c 'echo it runs only once a day'";

/// Replaces the one block of subcommands with the groups.
pub(super) fn listed(program: Command) -> Command {
    let described = GROUPS.map(|(heading, names)| {
        let rows = names.split(' ').map(|name| {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            format!("\n  {name:<12} {}", about.cloned().unwrap_or_default())
        });
        format!("{heading} commands:{}", String::from_iter(rows))
    });
    let named = GROUPS[1..].iter().map(|(heading, names)| {
        let heading = format!("{heading} commands:");
        format!("{heading:<19} {}\n", names.replace(' ', ", "))
    });
    let short = format!(
        "{}\n\n{}\n{EXAMPLE}\n\n`ticketing COMMAND -h` shows the usual flags, and `--help` all.",
        described[0],
        String::from_iter(named)
    );
    let long = format!(
        "{}\n\nOptions:\n  -h, --help     Print a summary, or all of the help\n  \
         -V, --version  Print version\n\n{EXAMPLE}",
        described.join("\n\n")
    );
    program
        .help_template(TEMPLATE)
        .after_help(short)
        .after_long_help(long)
}
