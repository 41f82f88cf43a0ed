"""The first application and the runbooks for Compose, with the real image but for its binary.

The project has a name of its own and publishes no port, so it cannot meet a developer's cluster or its volumes.
"""

import os
import re
import secrets
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import pages
from containers import BASE_IMAGE, docker
from runbooks import BE_PATIENT
from servers import BINARY, PATIENCE, ROOT

SETUP, REPLACE, INSPECT, RECOVER, SAVE, RESTORE = pages.COMPOSE
START, RUN_APPLICATION = pages.sections("deploy/README.md")["An application in a container"]

COMPOSE_1 = """docker compose version >/dev/null 2>&1 ||
    docker() { if [ "$1" = compose ]; then docker-compose "${@:2}"; else command docker "$@"; fi; }
"""
ACQUIRE = """. ticketing-cluster/clients/env.sh
    docker run --rm --user 0 --network "${COMPOSE_PROJECT_NAME}_clients" --volume "$PWD:$PWD:ro" \\
        --env TICKETING_ADDRS --env TICKETING_CA --env TICKETING_AUTH_TOKEN_FILE \\
        "$TICKETING_IMAGE" acquire --lease 30 --wait 300 --output token """


class Compose(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.name, self.token = f"ticketing-runbooks-{secrets.token_hex(4)}", 0
        subprocess.check_call(["strip", "-o", self.folder / "ticketing", BINARY])
        runtime, _ = (ROOT / "deploy/Dockerfile").read_text().split("FROM ${BUILDER_BASE}", 1)
        (self.folder / "Dockerfile").write_text(runtime + "COPY ticketing /usr/local/bin/\n")
        docker("build", "--quiet", f"--build-arg=RUNTIME_BASE={BASE_IMAGE}", "--tag", self.name, self.folder)
        self.addCleanup(docker, "image", "rm", self.name)
        (self.folder / "deploy").mkdir()
        file = Path(shutil.copy(ROOT / "deploy/compose.tls.yaml", self.folder / "deploy"))
        file.write_text(re.sub(r"    ports:\n(      .*\n)+", "", file.read_text()))
        prepare, _, bootstrap = START.split("docker compose")
        self.shell(prepare.replace("cargo ticketing", "./ticketing") + BE_PATIENT)
        self.addCleanup(self.shell, "docker compose down --volumes")
        self.shell("docker compose up --detach")
        # Compose 1 needs -T without a terminal.
        self.assertIn("have formed a cluster", self.shell("docker compose" + bootstrap.replace(" exec ", " exec -T ")))

    def shell(self, script: str) -> str:
        settings = {name: value for name, value in os.environ.items() if not name.startswith("TICKETING_")}
        settings |= {"COMPOSE_PROJECT_NAME": self.name, "TICKETING_IMAGE": self.name}
        command = ["bash", "-euc", COMPOSE_1 + SETUP + script.replace("deploy_", f"{self.name}_")]
        ended = subprocess.run(
            command, cwd=self.folder, env=settings, input="", capture_output=True, text=True, timeout=2 * PATIENCE, check=False
        )
        self.assertEqual(ended.returncode, 0, ended)
        return ended.stdout

    def replace(self, *numbers: int) -> None:
        for number in numbers:
            block = REPLACE.replace("-3", f"-{number}").replace("127.0.0.1:5227", f"ticketing-{number}:{5224 + number}")
            self.shell(pages.retrying(block))
        self.assertEqual(self.shell("until admin members; do sleep 1; done").count("voter"), 3)

    def grant(self, ahead: int = 0) -> None:
        token = int(self.shell(f"{ACQUIRE} after-{self.token}"))
        self.assertGreater(token, self.token + ahead)
        self.token = token

    def test_the_application_takes_a_lock_as_another_user(self) -> None:
        [application] = re.findall(r"(?s)```yaml\n(services:.*?)```", (ROOT / "deploy/README.md").read_text())
        (self.folder / "shop.yaml").write_text(application.replace("deploy_", f"{self.name}_"))
        project = f"COMPOSE_PROJECT_NAME={self.name}-shop\n"
        self.addCleanup(self.shell, project + "docker compose --file shop.yaml down")
        self.assertIn(self.shell("./ticketing --version").strip(), self.shell(project + RUN_APPLICATION))
        # The application has used the first token.
        self.grant(ahead=1)
        self.assertEqual((self.folder / "ticketing-cluster").stat().st_mode & 0o077, 0)

    def test_a_node_is_replaced_a_quorum_recovered_and_a_backup_restored(self) -> None:
        self.grant()
        self.replace(3)
        self.grant()
        self.shell(SAVE)

        self.assertIn("last token", self.shell(INSPECT))
        self.assertTrue((self.folder / "ticketing-1-copy/format").exists())
        self.shell(pages.with_short_quarantine(RECOVER))
        self.replace(2, 3)
        self.grant(ahead=999_999_000)

        # The backup is older than the recovery, whose tokens it must skip too.
        self.shell(pages.with_short_quarantine(RESTORE))
        self.replace(2, 3)
        self.grant()

    def test_empty_volumes_do_not_become_a_new_cluster(self) -> None:
        self.grant()
        self.shell("docker compose down --volumes && docker compose up --detach")
        self.shell("until ! admin status --check >said && grep 'no cluster exists' said; do sleep 1; done")
        self.assertEqual(self.shell(f"{ACQUIRE.replace('300', '3')} again || [ $? = 69 ]"), "")
