"""Runs a copy of the gate with planted parts, and with installers that are only scripts."""

import contextlib
import json
import os
import re
import runpy
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

HERE = Path(__file__).resolve().parent

PYTHON_SKIP = """
echo 'import unittest
class Test(unittest.TestCase):
    def test(self): self.skipTest("no database")' >test_planted.py
python3 -B -m unittest """

# Each of these parts ends with 0, and has left something out.
SKIPS = [
    "not_run 'a check'",
    "optional 'a tool' sh -c 'exit 2'",
    "install planted-tool planted-package || true",
    "conda_tool planted-tool planted-package || true",
    "if install planted-tool planted-package; then planted-tool; fi",
    "sh -c 'echo not run: the chart needs helm >&2'",
    "echo 'not run  a-case: the adapter cannot cancel'",
    PYTHON_SKIP + "--verbose",
    PYTHON_SKIP,
    "echo 'Ran 0 tests in 0.000s'",
    "echo '3 passed, 1 skipped in 0.52s'",
    "echo '    --- SKIP: TestLock/on_a_server (0.00s)'",
    "echo '# skipped 2'",
]


# Stands in for micromamba, pip and cargo. Its programs print the pin, from a file that they find by their own path.
INSTALLER = """
folder=$(dirname "$0")/..
for pin; do
    case $previous in --prefix | --root) folder=$pin ;; --requirement) pin=$(cat "$pin") ;; esac
    previous=$pin
done
echo "$pin" >>installed
mkdir -p "$folder/bin"
echo "$pin" >>"$folder/version"
for name in tool second openssl python3.9; do
    printf '#!/bin/sh\\ncat "$(dirname "$0")/../version"' >"$folder/bin/$name"
    chmod +x "$folder/bin/$name"
done
eval "$AFTERWARDS"
"""


class CopiedGate(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="the gate's ")))
        shutil.copytree(HERE, self.root / ".ci")
        self.program("apt-get", "exit 100")
        self.program("micromamba", "exit 1")

    def program(self, name, script):
        (self.root / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.root / name).chmod(0o755)

    def run_part(self, body, ci, part):
        (self.root / ".ci/parts.sh").write_text(f"part_{part}() {{\n{body}\n}}\n")
        environment = {"PATH": f"{self.root}:{os.environ['PATH']}", "CI": ci}
        command = [self.root / ".ci/run", part]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def gate(self, body, ci="true", part="planted"):
        """Runs one part with this body. Returns the gate's exit code and the skips of its summary."""
        ended = self.run_part(body, ci, part)
        return ended.returncode, re.findall(f"^not run in {part}: (.*)", ended.stdout, re.MULTILINE)


class Pins(CopiedGate):
    KINDS = ("conda_tool tool", "python_tools library", "pinned_tool tool cargo")

    def setUp(self):
        super().setUp()
        for name in ("micromamba", "pip", "cargo"):
            self.program(name, INSTALLER)
        self.program("python3", 'mkdir -p "$3/bin"; cp pip "$3/bin"')
        for name in ("tool", "second", "openssl"):
            self.program(name, "echo host")

    def output(self, setup, commands="tool"):
        self.assertEqual(self.gate(f"{setup}\n({commands}) >output"), (0, []), setup)
        return (self.root / "output").read_text().split()

    def test_a_pin_wins_over_the_host_and_is_installed_again_only_when_it_changes(self):
        for kind in self.KINDS:
            for pin in ("v1", "v1", "v2"):
                self.assertEqual(self.output(f"{kind} {pin}"), [pin], kind)
        self.assertEqual((self.root / "installed").read_text().split(), ["v1", "v2"] * len(self.KINDS))

    def test_a_pin_may_change_inside_a_file(self):
        for pin in ("v1", "v2"):
            self.assertEqual(self.output(f"echo {pin} >pins; python_tools library --requirement pins"), [pin])

    def test_only_the_named_commands_hide_those_of_the_host(self):
        self.assertEqual(self.output("conda_tool tool,second v1", "tool; second; openssl"), ["v1", "v1", "host"])

    def test_a_pin_that_lacks_its_command_fails_the_part(self):
        self.assertEqual(self.gate("conda_tool sh v1 || true", ci=""), (1, []))

    def test_a_failed_installation_is_a_skip_and_leaves_the_tool_of_the_host(self):
        for kind in self.KINDS:
            self.output(f"{kind} v1")
            code, skips = self.gate(f'AFTERWARDS=false {kind} v2; [ "$(tool)" = host ]', ci="")
            self.assertEqual((code, len(skips)), (0, 1), kind)

    def test_an_interrupted_installation_is_repeated(self):
        self.gate("""AFTERWARDS='echo half >"$folder/version"; kill -9 $$' conda_python 3.9""")
        self.assertEqual(self.output("conda_python 3.9", '"$python"'), ["python=3.9"])

    def test_parts_side_by_side_share_one_installation(self):
        together = "for _ in 1 2 3; do (AFTERWARDS='sleep 0.3' conda_tool tool v1; tool >>seen) & done; wait"
        self.assertEqual(self.output(together, "cat seen installed"), ["v1"] * 4)

    def test_a_moved_folder_is_installed_again(self):
        self.output("conda_tool tool v1")
        self.assertEqual(self.output("mkdir new; mv target/tools new; target=new; conda_tool tool v1"), ["v1"])

    def test_no_part_installs_a_pin_by_itself(self):
        parts = (HERE / "parts.sh").read_text()
        self.assertEqual(re.findall(r"pip install|cargo install|micromamba create", parts), [])


class KubernetesPins(CopiedGate):
    def setUp(self):
        super().setUp()
        self.pinned = runpy.run_path(HERE.parent / "deploy/test/real-kubernetes/pinned.py")
        self.enterContext(contextlib.chdir(self.root))
        self.enterContext(mock.patch.dict(os.environ, PATH=str(self.root)))
        Path("tools/bin").mkdir(parents=True)
        for name in (*self.pinned["PROGRAMS"], "openssl"):
            self.program(name, "echo host")
            self.program(f"tools/bin/{name}", "echo pin")

    def test_only_the_named_programs_hide_those_of_the_host(self):
        self.pinned["put_first"](self.root / "tools")
        output = subprocess.check_output("kubectl; helm; prometheus; openssl", shell=True, text=True)
        self.assertEqual(output.split(), ["pin", "pin", "pin", "host"])

    def test_the_host_does_not_replace_a_missing_program(self):
        Path("tools/bin/helm").unlink()
        with self.assertRaisesRegex(FileNotFoundError, "tools/bin/helm"):
            self.pinned["put_first"](self.root / "tools")


class Gate(CopiedGate):
    def test_the_quick_gate_checks_the_patches(self):
        self.assertIn("patches", self.schedule()[0])

    def test_a_skip_is_always_reported_and_fails_in_ci(self):
        for body in SKIPS:
            for ci, expected in (("true", 1), ("", 0)):
                with self.subTest(body=body, ci=ci):
                    code, skips = self.gate(body, ci)
                    self.assertEqual((code, len(skips)), (expected, 1), skips)

    def test_a_part_that_skips_nothing_passes(self):
        quiet = "echo 'test_a_run_is_skipped ... ok'; echo '# skipped 0'; echo OK"
        self.assertEqual(self.gate(f"install sh dash; optional 'a tool' true; {quiet}"), (0, []))

    def test_a_job_that_a_client_skips_is_no_skip(self):
        self.assertEqual(self.gate("echo \"skipped 'a@1', recorded as 'me failed'\""), (0, []))

    def test_a_failure_is_no_skip(self):
        self.assertEqual(self.gate("optional 'a tool' false; true", ci=""), (1, []))

    def test_the_list_allows_one_skip_of_one_part(self):
        (self.root / ".ci/allowed-skips").write_text("planted: no database\n    A reason.\n")
        self.assertEqual(self.gate(PYTHON_SKIP + "--verbose"), (0, ["no database (allowed)"]))
        self.assertEqual(self.gate("not_run 'no database'", part="other")[0], 1)
        self.assertEqual(self.gate("not_run 'no database'; not_run 'no data'")[0], 1)
        self.assertEqual(self.gate("not_run 'no database'; false")[0], 1)

    def test_an_installation_is_retried(self):
        self.program("apt-get", '[ "$1" = install ] || exit 100; [ -e tried ] || { touch tried; exit 100; }')
        self.assertEqual(self.gate("install planted-tool planted-package"), (0, []))

    def test_a_run_under_faults_may_be_inconclusive_but_must_be_judged(self):
        def faults(script):
            self.program("jepsen", f'echo "$2" >>seeds; {script}')
            (self.root / "seeds").write_text("")
            code, _ = self.gate("until_conclusive 7 '^  invalid: ' jepsen", part="faults")
            return code, (self.root / "seeds").read_text().split()

        self.assertEqual(faults("exit 0"), (0, ["7"]))
        self.assertEqual(faults("exit 1"), (1, ["7"]))
        self.assertEqual(faults("[ $2 = 9 ] || exit 2"), (0, ["7", "8", "9"]))
        self.assertEqual(faults("echo '  invalid: no fault hit a leader'; exit 2"), (0, ["7", "8"]))
        self.assertEqual(faults("echo '  invalid: no fault hit a leader'; exit $((9 - $2))"), (1, ["7", "8"]))
        self.assertEqual(faults("exit 2"), (1, ["7", "8", "9"]))

    def schedule(self, *arguments, **variables):
        """Runs a gate whose parts only note their seeds. Returns the seed of each part that ran, and the output."""
        parts = re.findall(r"^part_(\w+)\(\)", (HERE / "parts.sh").read_text(), re.MULTILINE)
        stubs = (f'part_{part}() {{ echo "ran {part} $seed $PROPTEST_RNG_SEED"; }}\n' for part in parts)
        (self.root / ".ci/parts.sh").write_text("".join(stubs))
        environment = {"PATH": os.environ["PATH"], **variables}
        output = subprocess.check_output([self.root / ".ci/run", *arguments], env=environment, text=True)
        return dict(re.findall(r"^ran (\w+) (\d+) \2$", output, re.MULTILINE)), output

    def test_the_gate_has_a_fixed_seed_and_the_full_one_adds_to_it_with_a_new_seed(self):
        (quick, _), (full, output) = self.schedule(), self.schedule("full")
        self.assertEqual(set(quick.values()), {"1"})
        self.assertLess(quick.keys(), full.keys())
        [seed] = set(full.values())
        self.assertIn(f"GATE_SEED={seed} .ci/run", output)
        self.assertNotEqual(self.schedule("full")[0], full)
        self.assertEqual(self.schedule("simulation", GATE_SEED=seed)[0], {"simulation": seed})

    def test_a_failure_after_the_build_fails_the_gate_and_stops_no_other_part(self):
        parts = re.findall(r"^part_(\w+)\(\)", (HERE / "parts.sh").read_text(), re.MULTILINE)
        for gate, failing, last in (([], "tests", "checking_tools"), (["full"], "machines", "planted_bugs")):
            stubs = (f"part_{part}() {{ [ {part} != {failing} ]; echo ran {part}; }}\n" for part in parts)
            (self.root / ".ci/parts.sh").write_text("".join(stubs))
            command, environment = [self.root / ".ci/run", *gate], {"PATH": os.environ["PATH"]}
            ended = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
            self.assertEqual((ended.returncode, re.findall(r"(\w+) \(failed\)", ended.stdout)), (1, [failing]))
            self.assertIn(f"ran {last}\n", ended.stdout)

    def test_the_summary_keeps_both_ends_of_a_long_failure(self):
        panic = f"thread 'planted' panicked at a.rs:1:1:\nstatus: 69, stdout: {'x' * 5000}, stderr: the cause"
        for later_lines in (0, 100):
            ended = self.run_part(f'echo "{panic}"; seq {later_lines}; false', ci="", part="planted")
            summary = ended.stdout.partition("--- the end of the output of planted")[2]
            [line] = set(re.findall("status: 69.*", summary))
            self.assertRegex(line, "^.{,700}stderr: the cause$")

    def test_the_summary_names_a_failed_case_or_go_test_that_is_far_from_the_end(self):
        for failure in ("failed   2/try: the fault\n    the duty\n    0.001 s  the trace", "--- FAIL: TestTry (0.01s)"):
            ended = self.run_part(f'echo "{failure}"; seq -f "passed   %g" 100; false', ci="", part="planted")
            summary = ended.stdout.partition("--- the end of the output of planted")[2]
            self.assertIn(failure, summary)
            self.assertNotIn("passed   2\n", summary)

    def jobs(self, *arguments):
        """Returns the parts of each job of a forge."""
        return [job.split() for job in json.loads(subprocess.check_output([self.root / ".ci/jobs", *arguments]))]

    def test_the_jobs_of_a_forge_run_the_parts_that_one_machine_runs(self):
        for gate in ([], ["full"]):
            parts = [part for job in self.jobs(*gate) for part in job]
            self.assertEqual(set(parts), self.schedule(*gate)[0].keys())
            self.assertLessEqual({part for part in parts if parts.count(part) > 1}, {"build", "other_versions"})

    def test_each_part_has_a_job_or_is_on_the_list(self):
        defined = set(re.findall(r"^part_(\w+)\(\)", (HERE / "parts.sh").read_text(), re.MULTILINE))
        scheduled = {part for job in self.jobs("full") for part in job}
        allowed = re.findall(r"^(\w+): (.*)\n    \S", (HERE / "allowed-skips").read_text(), re.MULTILINE)
        self.assertEqual(defined - scheduled, {part for part, skip in allowed if skip == "the whole part"})
        self.assertLessEqual({part for part, _ in allowed}, defined)

    def test_a_job_builds_what_it_needs_and_the_longest_parts_wait_for_no_other(self):
        jobs = self.jobs("full")
        self.assertEqual([job for job in jobs if job[0] != "build"], [["gate", "format", "clippy"]])
        for part in ("release", "planted_bugs"):
            self.assertIn(["build", "other_versions", part], jobs)


class Parts(unittest.TestCase):
    def test_each_allowed_skip_has_a_reason(self):
        text = (HERE / "allowed-skips").read_text()
        self.assertEqual(re.findall(r"^\w+: .*\n(?!    \S)", text, re.MULTILINE), [])


if __name__ == "__main__":
    unittest.main()
