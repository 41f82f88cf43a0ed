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

# conda_tool COMMAND PACKAGE...: the same for what Debian does not have. Fails without micromamba.
conda_tool() {
    prefix=$(realpath --canonicalize-missing "$target/tools/$1")
    PATH+=:$prefix/bin
    command -v "$1" >/dev/null || obtain "$1" from_conda "$prefix" "${@:2}"
}

# conda_python VERSION: installs that Python, and sets `python` to its path. A version manager may have a shim of
# the same name that only fails.
conda_python() {
    prefix=$(realpath --canonicalize-missing "$target/tools/python$1")
    python=$prefix/bin/python$1
    [ -x "$python" ] || obtain "python$1" from_conda "$prefix" "python=$1"
}

from_conda() {
    # micromamba refuses a folder that an interrupted attempt has left.
    rm -rf "$1"
    run timeout 300 micromamba create --quiet --yes --prefix "$1" --channel conda-forge "${@:2}"
}

# python_tools NAME PACKAGE...: installs packages from PyPI in an environment of their own, and puts it first in PATH.
python_tools() {
    prefix=$(realpath --canonicalize-missing "$target/tools/$1")
    [ -x "$prefix/bin/pip" ] || run python3 -m venv "$prefix"
    obtain "$1" run "$prefix/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}" || return
    PATH=$prefix/bin:$PATH
}
