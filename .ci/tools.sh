# Functions with which the parts of the gate run commands and install tools.

run() {
    printf '\n==> %s\n' "$*"
    "$@"
}

# not_run WHAT: reports a check that was skipped. With CI set, that fails the part; see skips.sh.
not_run() {
    printf '\n==> not run: %s\n' "$*"
}

# optional NEEDS COMMAND...: runs a test that ends with 2 where the machine lacks what it needs.
optional() {
    code=0
    run "${@:2}" || code=$?
    [ "$code" = 2 ] || return "$code"
    not_run "${*:2} needs $1"
}

# until_conclusive SEED JUDGED COMMAND...: runs a test under faults, with the next seed while it ends with 2.
# That code has two causes. If the output matches JUDGED, the run was checked and broke no promise, but it shows too
# little: a fault missed its target, as happens on a noisy machine. Otherwise the test could not run at all.
until_conclusive() {
    for attempt in 0 1 2; do
        code=0
        run "${@:3}" --seed $(($1 + attempt)) || code=$?
        [ "$code" = 2 ] || return "$code"
        if [ "$attempt" != 0 ] && grep -q "$2" "$logs/$part.log"; then
            not_run "a conclusive run"
            return
        fi
    done
    not_run "three attempts ended before anything was checked"
}

# obtain TOOL COMMAND...: runs the command that installs a tool, and retries, because registries have bad moments.
# A failure is reported, so that `|| true` after it cannot hide it from CI.
obtain() {
    "${@:2}" || "${@:2}" || "${@:2}" || { not_run "$1 could not be installed" && false; }
}

# install COMMAND PACKAGE: installs a package whose command or file is missing.
install() {
    command -v "$1" >/dev/null || [ -f "$1" ] || obtain "$2" from_apt "$2"
}

# One part uses apt at a time, and waits for other users of it.
from_apt() (
    flock 9
    {
        # One unreachable source fails the update, though the package may come from another.
        run apt-get update -qq || true
        run apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=300 "$1"
    } 9>&-
) 9>"$logs/apt.lock"

# The host's libraries would come before the pinned ones.
unset PYTHONPATH
# Cargo looks for a subcommand in this folder first, unless PATH gives the folder a place.
PATH+=:${CARGO_HOME:-~/.cargo}/bin

# pinned NAME REGISTRY ARGUMENT...: installs with `.ci/pin`, whatever the host has, and sets `prefix` to the folder.
# A name must have the same pin in all parts, or they would replace each other's tools.
pinned() {
    prefix=$(realpath --canonicalize-missing "$target/tools/$1")
    obtain "$1" run .ci/pin "$prefix" "${@:2}"
}

# pinned_tool COMMAND[,COMMAND...] REGISTRY PACKAGE...: puts only these commands first in PATH, because a package may
# bring its own python3, openssl or curl. Without the pin it reports a skip, and fails unless the host has the commands.
pinned_tool() {
    local name names
    IFS=, read -r -a names <<<"$1"
    if ! pinned "${names[0]}" "${@:2}"; then
        type "${names[@]}"
        return
    fi
    for name in "${names[@]}"; do
        [ -d "$prefix/only/$name" ] || { echo "${*:3} has no command $name" && exit 1; }
        PATH=$prefix/only/$name:$PATH
    done
}

conda_tool() {
    pinned_tool "$1" conda "${@:2}"
}

# conda_python VERSION: installs that Python, and sets `python` to its path. A version manager may have a shim of
# the same name that only fails.
conda_python() {
    pinned "python$1" conda "python=$1" && python=$prefix/bin/python$1
}

# python_tools NAME PACKAGE...: installs packages from PyPI in an environment of their own, and puts it first in PATH.
# If that fails, it reports a skip, and the part continues with the host's packages.
python_tools() {
    if pinned "$1" pypi "${@:2}"; then
        PATH=$prefix/bin:$PATH
    fi
}
