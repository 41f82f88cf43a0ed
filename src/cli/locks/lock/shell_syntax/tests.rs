//! Tables of lines, with what the scanner must find in each.

use super::*;

/// A host that has the program `time`, and `OSTYPE` in its environment.
struct Sample;

impl Host for Sample {
    fn has_program(&self, name: &str) -> bool {
        name == "time"
    }

    fn has_variable(&self, name: &str) -> bool {
        name == "OSTYPE"
    }
}

fn needs_bash(line: &str) -> bool {
    scan(line).needs_bash(&Sample)
}

const FOR_BASH: &str = r#"
    set -o pipefail; a | b
    set -euo pipefail; a | b
    set -e; set +o pipefail; a | b
    set +o pipefail; a | b; set -o pipefail
    ./job &>>log
    ./job&>/dev/null
    ./job >& /dev/null
    ./job >&"$HOME/log"
    ./job |& logger
    cd app && source ./activate && ./job
    A=1 2>&1 source ./activate
    if [[ -e flag ]]; then ./job; fi
    ! { pushd app; }
    [ "$(date +%u)" == 1 ] && ./job
    sleep $RANDOM
    sleep $((RANDOM % 60))
    sleep $(( (1 + $RANDOM) % 60 ))
    sleep $[RANDOM%60]
    . ./env; ./job >"${HOSTNAME%%.*}.log"
    ./job -u $UID:$UID
    echo "it's $(source ./x) o'clock"
    echo "`./job &>log`"
    echo $((10#$(date +%d) % 2))
    echo $((2 ** 3))
    echo "$(<file)"
    echo "${name/a/b}"
    echo ${name:0:3}
    echo ${!name}
    echo ${name:-$RANDOM}
    a | b; exit ${PIPESTATUS[0]}
    echo $'a\tb'
    echo -e 'a\tb'
    diff <(a) b
    a | tee >(b)
    cat <<<text
    files=(a b)
    PATH+=:/opt/bin
    cp log{,.old}
    rm /tmp/{a,b}/*
    for n in {1..5}; do ./job; done
    for ((n = 0; n < 5; n++)); do ./job; done
    (( $(date +%s) > 5 )) && ./job
    (flock -n 200 && ./job) 200>lock
    trap cleanup SIGTERM; ./job
    echo up >/dev/tcp/localhost/2003
    case $1 in a) ./job;; b) source ./x;; esac
    case $1 in a) ./job;; esac; source ./x
"#;

const FOR_SH: &str = r#"
    echo 'a\nb'
    set +o pipefail; a | b
    echo set -o pipefail; set -- -o pipefail
    ./job >>log 2>&1
    ./job 2>&1>log
    ./job >&2 2>&- 3>&$fd
    ./job & >log
    ./job &&>log
    ssh host 'source x; job &>log $RANDOM'
    ssh host "source x; job &>log \$RANDOM {a,b} $'a'"
    echo \&\> \$RANDOM $$RANDOM $RANDOMLY
    echo "a \" &> b" "${a:-"b &> c"}"
    ./job # &>log
    cp source target >source; ./source; echo $(date) source
    tr -d [[:space:]]
    time ./job
    source() { . "$1"; }; source ./x
    for source in a b; do echo "$source" == -e; done
    case $1 in a|source) ./job;; (let) ./job;; esac
    echo "$(case $1 in a) b;; esac) &> c"
    UID=5; echo $UID
    read -r SECONDS; sleep $SECONDS
    . ./env && ./job -u $UID
    echo $OSTYPE ${RANDOM:-0} $BASH_VERSION
    echo ${a:-b} ${a:+b} ${#a} ${a##*/} ${a%,*} ${!} ${@} ${#}
    echo $((1 + (a--1) * $(grep -c 1# file)))
    echo $(<file wc -l)
    ((cd a; ./job); ./next)
    find . -exec rm {} +
    grep -E a{1,3} file
    curl -d {\"a\":1,\"b\":2} -f {{.A}},{{.B}} {..}
    grep "a$[b]" file
    echo 10>file
    echo "é
"#;

#[test]
fn only_syntax_that_a_shell_would_act_on_needs_bash() {
    for (lines, expected) in [(FOR_BASH, true), (FOR_SH, false)] {
        for line in lines.trim().lines() {
            assert_eq!(needs_bash(line), expected, "{line}");
        }
    }
}

const HIDES_FAILURE: &str = r#"
    dump | gzip >new && mv new dump.gz
    dump|gzip
    [[ a ]] | gzip
    dump |& gzip
    source ./env; dump &>log; dump | gzip
    [[ a =~ a|b ]] && (( 1 | 2 )) && echo $'\'' | cat
    echo "$(dump | wc)"
    echo `dump | wc`
    echo ${a:-$(dump | wc)}
    echo $(( $(dump | wc -l) + 1 ))
    [[ $(dump | wc -l) = 1 ]]
    diff <(dump | sort) old
    case $1 in a|b) dump | gzip;; esac
    case $1 in a) dump;; esac | gzip
    { dump; } | gzip
    (dump) | gzip
    dump | gzip # set -o pipefail
    echo set -o pipefail; dump | gzip
    dump -o pipefail | gzip
    set -- -o pipefail; dump | gzip
    set -e pipefail; dump | gzip
    dump | gzip; set -o pipefail
    (set -o pipefail; a | b); dump | gzip
    a=$(set -o pipefail); dump | gzip
"#;

const ENDS_IN_BACKGROUND: &str = r#"
    job &
    nohup job >log 2>&1 & # later
    job &>log &
    a & wait; b &
    (job &)
    { a && job & }
    for host in a b; do job $host & done
    if a; then job & fi
    job & disown
    job & echo $! >pid; exit 0
    job & pid=$!
    ./not-setsid job &
"#;

const IS_SOUND: &str = r#"
    a || b
    a && b; c
    echo 'a | b &' "a | b &" a\|b \& # a | b &
    ssh host 'a | b &'
    job >|file 2>&1 <&0
    job &>log
    cat <<<'a|b'
    case $1 in a|b) c;; (d | e) f;& g|h) i;;& j|k) l;; esac
    function f { case $1 in a|b) c;; esac; }
    f() { case $1 in a|b) c;; esac; }
    [[ $a =~ ^(b|c)$ || $a =~ d|e ]] && job
    (( a | b & 1 )) && echo $((a | b)) $[a|b] ${a//|/b} $'\' | '
    for ((a = 1 | 2; a & 1; a++)) do job; done
    set -o pipefail; a | b
    set -euo pipefail; a | b; (c | d); echo $(e | f)
    set -e -o 'pipefail' && a |& b
    set +o pipefail; a | b
    cd dir && { set -o pipefail; a | b; }
    echo $(set -o pipefail; a | b)
    a & b & wait
    tunnel & job; kill $!
    helper & job
    nohup setsid daemon >log 2>&1 &
    /usr/bin/setsid daemon &
    job & wait $!
"#;

#[test]
fn a_pipe_without_pipefail_and_a_last_job_in_the_background_are_found() {
    for (lines, expected) in [
        (HIDES_FAILURE, (true, false)),
        (ENDS_IN_BACKGROUND, (false, true)),
        (IS_SOUND, (false, false)),
    ] {
        for line in lines.trim().lines() {
            let found = scan(line);
            let found = (found.hides_failure, found.ends_in_background);
            assert_eq!(found, expected, "{line}");
        }
    }
}

#[test]
fn a_reader_that_stops_early_is_found_only_after_a_pipe() {
    for (line, is_early, may_miss) in [
        ("if zcat log | grep -q X; then alert; fi", true, true),
        ("a | LC_ALL=C /bin/grep -iqE X", true, true),
        ("a |\n egrep X --quiet", true, true),
        ("a | grep \"$(b; c)\" -q", true, true),
        ("a | (grep -q X)", true, true),
        ("a | head -1", true, false),
        ("set +o pipefail; a | grep -q X", true, false),
        ("grep -q X file && a | b", false, false),
        ("a | b; grep -q X file; head file", false, false),
        ("a | b\ngrep -q X file", false, false),
        ("a | while read f; do grep -q X $f; done", false, false),
        ("a | grep -e -q -equal --unique -- -q", false, false),
        ("a | grep X >/dev/null | wget -q head", false, false),
    ] {
        let line = format!("set -o pipefail; {line}");
        let found = scan(&line);
        let found = (found.has_early_reader, found.may_miss_match);
        assert_eq!(found, (is_early, may_miss), "{line}");
    }
}

#[test]
fn a_here_document_has_a_pipe_only_in_a_substitution_that_is_expanded() {
    for (delimiter, text, expected) in [
        ("END", "it's \"a | b", false),
        ("'END'", "$(a | b)", false),
        ("END", "$(a | b)", true),
    ] {
        let script = format!("cat <<{delimiter}\n{text}\nEND\necho 'a|b'");
        assert_eq!(scan(&script).hides_failure, expected, "{script}");
    }
}

#[test]
fn a_script_is_read_past_its_comments_and_here_documents() {
    let script = "# it's\nssh host <<-'END' \\\n source\nsource x &>log; it's\n\tEND\n";
    assert!(!needs_bash(script));
    assert!(needs_bash(&format!("{script}source x")));
}

/// Skipping such words would take quadratic time in a script that has one on each line.
#[test]
fn looking_ahead_stops_at_white_space_that_is_a_word_to_a_shell() {
    let is_definition = |gap: char| !needs_bash(&format!("source {gap} () {{ :; }}; source x"));
    let is_file = |gap: char| needs_bash(&format!("echo $( {gap} <file)"));
    for gap in (char::MIN..='\u{3000}').filter(|it| it.is_whitespace()) {
        let is_skipped = matches!(gap, ' ' | '\t' | '\n');
        assert_eq!(is_definition(gap), is_skipped, "{gap:?}");
        assert_eq!(is_file(gap), is_skipped, "{gap:?}");
    }
}

#[test]
fn a_line_that_is_cut_anywhere_or_deeply_nested_is_read_to_an_end() {
    for line in [FOR_SH, FOR_BASH, HIDES_FAILURE, IS_SOUND].concat().lines() {
        for (end, _) in line.char_indices() {
            needs_bash(&line[..end]);
        }
    }
    for opening in ["( ", "$( ", "\"${a:-", "$(("] {
        assert!(scan(&opening.repeat(20_000)).is_too_deep, "{opening}");
        assert!(!scan(&opening.repeat(30)).is_too_deep, "{opening}");
    }
}
