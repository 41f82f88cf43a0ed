# shellcheck shell=bash
# The parts of each gate, in order. `run` follows this on one machine, and `jobs` spreads it over the machines of a forge.
#
# On a forge, each quoted list and each part of `in_turn` gets a machine of its own. So a part must install its own
# tools, and can rely only on the builders and on the parts before it in its list.

# The parts that build what later parts use.
# shellcheck disable=SC2034 # `jobs` reads it.
builders="build other_versions"

quick_gate() {
    until_failure gate format clippy build
    # From here on a failure stops nothing, so that one run reports all of them.
    # These tests assert times, so no other part runs beside them.
    in_turn heavy_tests
    # `short_faults` comes late, when the machine is less busy, because its nodes have short election timeouts.
    side_by_side \
        "tests checking_tools patches java_client typescript_client" \
        "python_client go_client short_faults" \
        "recipes lint runbooks"
}

rest_of_full_gate() {
    in_turn other_versions
    side_by_side \
        "tests_with_tools web_page" \
        "released_version next_version" \
        "http_description rust_client schedules" \
        "databases"
    # Containers and power cuts hold up the disk for seconds, which the tests above would notice.
    side_by_side \
        "faults loop_mounts" \
        "containers power_cuts" \
        "dependencies book kubernetes alerts"
    # The simulation uses all the CPU that it can get. It has virtual time, so it can yield to the others.
    side_by_side \
        "documentation benchmarks macos fuzzing" \
        "aarch64 publishing" \
        "simulation"
    # Each of these needs the machine to itself.
    in_turn proxies network aliases timed_faults service_faults programs machines recipes_on_machines
    in_turn real_kubernetes newcomer release planted_bugs
}
