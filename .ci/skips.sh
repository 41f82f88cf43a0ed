# shellcheck shell=bash
# Finds what a part has skipped, so that the gate cannot pass by omission.
#
# Skips are read from the part's output. That covers every script and test runner inside it, and no `|| true` or
# exit code on the way can hide one. A script reports its own with a line that begins with `not run: `.

# skips_in LOG: prints one line for each skip.
skips_in() {
    awk '
        sub(/^(==> )?not run[: ] +/, "") { print; next }
        # unittest gives the reasons with --verbose, and otherwise only their number.
        # A reason is one quoted string, unlike what a client logs when it skips a job.
        /skipped ("[^"]*"|\047[^\047]*\047)$/ && sub(/^(.* \.\.\. )?skipped ["\047]/, "") {
            print substr($0, 1, length($0) - 1); reasons++; next
        }
        /^(OK|FAILED) \(/ {
            if (match($0, /skipped=[0-9]+/) && substr($0, RSTART + 8, RLENGTH - 8) + 0 > reasons) print
            reasons = 0
        }
        /^Ran 0 tests/ { print }
        # pytest, Go and Node.js.
        /[1-9][0-9]* skipped.* in [0-9.]+s/ || /^ *--- SKIP: / || /^(#|ℹ) skipped [1-9]/ { print }
    ' "$1"
}

# judge_skips PART: records its skips for the summary. Fails if CI is set and one of them is not allowed.
# shellcheck disable=SC2154 # `run` sets $logs.
judge_skips() {
    local skip verdict=0
    while read -r skip; do
        if grep --quiet --line-regexp --fixed-strings -- "$1: $skip" .ci/allowed-skips; then
            skip+=" (allowed)"
        elif [ -n "${CI:-}" ]; then
            skip+=" (a failure, because CI is set and .ci/allowed-skips does not name it)"
            verdict=1
        fi
        echo "not run in $1: $skip" >>"$logs/skips"
    done < <(skips_in "$logs/$1.log" | sort --unique)
    return "$verdict"
}
