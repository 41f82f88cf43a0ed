# Functions with which the parts of the gate run commands and install tools.

run() {
    printf '\n==> %s\n' "$*"
    "$@"
}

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

# install COMMAND PACKAGE: installs a package whose command or file is missing. One part does so at a time.
install() {
    command -v "$1" >/dev/null || [ -f "$1" ] || (
        flock 9
        { run apt-get update -qq && run apt-get install -y -qq --no-install-recommends "$2"; } 9>&-
    ) 9>"$logs/apt.lock"
}

# conda_tool COMMAND PACKAGE...: the same for what Debian does not have. Fails without micromamba.
conda_tool() {
    prefix=$(realpath --canonicalize-missing "$target/tools/$1")
    PATH+=:$prefix/bin
    command -v "$1" >/dev/null ||
        run timeout 300 micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "${@:2}"
}

# python_tools NAME PACKAGE...: installs packages from PyPI in an environment of their own, and puts it first in PATH.
python_tools() {
    prefix=$(realpath --canonicalize-missing "$target/tools/$1")
    [ -x "$prefix/bin/pip" ] || run python3 -m venv "$prefix"
    run "$prefix/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}"
    PATH=$prefix/bin:$PATH
}
