"""The runbooks, followed step by step on three nodes from `init`. A subclass supplies the machines."""

import contextlib
import re
from collections.abc import Callable, Iterator

import pages
from containers import HOSTS, Machine, Network
from servers import await_that

CLIENT = ". ticketing-cluster/clients/env.sh\n"

# As with the real `sudo`, the command gets no variables, and has to read the unit.
BOOTSTRAP = "unset ADMIN_BIND TICKETING_ADMIN_ADDRS\n" + pages.BOOTSTRAP

# With the default timeout, a test machine that is overloaded keeps no leader.
BE_PATIENT = """printf '%s\\n' CLUSTER_ELECTION_TIMEOUT_MS=3000 CLUSTER_HEARTBEAT_MS=600 |
    tee --append ticketing-cluster/nodes/*/ticketing.env"""


def repeat(machine: Machine, script: str) -> None:
    """Runs a script until it succeeds."""
    try:
        await_that(f"on {machine.host}: {script}", lambda: machine.succeeds(script), pause=0.5)
    except AssertionError:
        # Once more, to show its output.
        machine.run(script)
        raise


def administer(node: Machine, block: str) -> None:
    node.run(pages.ADMIN_ON_NODE + pages.retrying(block))


def last_token(inspection: str) -> int:
    (token,) = re.findall(r"last token +(\d+)", inspection)
    return int(token)


class Runbooks:
    """The operator's machine has the directory of `init`, and is the client too."""

    new_network: Callable[[], Network]
    quarantine = staticmethod(pages.with_short_quarantine)

    @contextlib.contextmanager
    def cluster(self, flags: str = "") -> Iterator[list[Machine]]:
        """Yields the nodes. Afterwards there must be three ready voters, which grant a lock with a higher token."""
        with self.new_network() as self.network:
            self.operator, self.token = self.network.machine("operator"), 0
            self.operator.run(f"ticketing init {flags} {' '.join(HOSTS)} && {BE_PATIENT}")
            self.nodes = [self.install(host) for host in HOSTS]
            self.nodes[0].run(BOOTSTRAP)
            for node in self.nodes:
                repeat(node, "ticketing health")
            self.grant()
            yield self.nodes
            self.grant()
            for node in self.nodes:
                repeat(node, "ticketing health")
            repeat(self.nodes[0], "[ $(ticketing members | grep -c voter) = 3 ]")

    def install(self, host: str) -> Machine:
        node = self.network.machine(host)
        self.operator.copy(f"ticketing-cluster/nodes/{host}", node)
        node.run(pages.INSTALL.replace(HOSTS[0], host))
        return node

    def grant(self, ahead: int = 0) -> None:
        repeat(self.operator, f"{CLIENT}{pages.PRINT_TOKEN.strip()} >token")
        token = int(self.operator.run("cat token"))
        assert token > self.token + ahead, f"token {token} after {self.token}"
        self.token = token

    def replace(self, *nodes: Machine, at: Machine) -> None:
        for node in nodes:
            node.run(pages.EMPTY + pages.START)
            administer(at, pages.PROMOTE.replace(HOSTS[2], node.host))

    def lose_disk(self, node: Machine) -> None:
        node.run(pages.EMPTY)

    def on_all(self, script: str, *files: str) -> None:
        """Copies the operator's files to each node, and runs the script there. HOST in a path is the node's name."""
        for node in self.nodes:
            for file in files:
                self.operator.copy(file.replace("HOST", node.host), node)
            node.run(script)

    def reload(self, setting: str, script: str, *files: str) -> None:
        """As `on_all`, and waits until each node has reloaded the file of that setting."""
        count = f"$(journalctl --unit ticketing | grep -c ' reloaded files=.*{setting}')"
        before = [node.run(f"echo {count}") for node in self.nodes]
        self.on_all(script, *files)
        for node, number in zip(self.nodes, before):
            repeat(node, f"[ {count} -gt {number} ]")

    def test_a_disk_is_replaced(self) -> None:
        with self.cluster() as (first, _, third):
            held = self.operator.run(CLIENT + "ticketing acquire --holder me --lease 1h --output token jobs/nightly")
            self.lose_disk(third)
            self.replace(third, at=first)
            # The quorum now needs the new disk.
            first.run(pages.STOP)
            self.grant()
            repeat(third, f"{pages.INSPECT_LOCK.strip()} | grep 'token {held}:'")
            first.run(pages.START)

    def make_leader(self, node: Machine) -> None:
        transfer = f"ticketing leader transfer --to {node.host}:5225 --yes"
        repeat(node, f"{pages.ADMIN_ON_NODE}ticketing members | grep -F '* {node.host}:5225 ' || {transfer}")

    def add_fourth_host(self, init: str) -> str:
        """Starts its node, and returns the commands that `init` has printed for changing the membership."""
        printed = self.operator.run(f"{init}{BE_PATIENT} >/dev/null")
        self.nodes.append(self.install("lock4.example.net"))
        self.grant()
        step = printed.partition("\n2. ")[2].partition("\n3. ")[0]
        return "".join(re.findall(r"(?m)^    (.*\n)", step))

    def test_a_dead_host_is_replaced(self) -> None:
        with self.cluster() as nodes:
            nodes.pop().run(pages.STOP)
            printed = self.add_fourth_host(pages.ADD_HOST)
            # So the tests of either cover both.
            as_on_the_page = self.operator.run(f"cat <<'END'\n{pages.SWAP_HOSTS}END")
            assert printed.strip().endswith(as_on_the_page), printed
            administer(nodes[0], pages.SWAP_HOSTS)

    def replace_running_host(self, leader: int) -> str:
        """Replaces the third host with the steps that `init` prints, and returns their output."""
        with self.cluster() as nodes:
            self.make_leader(nodes[leader])
            old = nodes.pop(2)
            printed = self.add_fourth_host(pages.ADD_HOST)
            output = nodes[0].run(pages.retrying(printed))
            old.run(pages.DISABLE)
            return output

    def test_a_host_is_replaced_while_it_leads(self) -> None:
        self.replace_running_host(leader=2)

    def test_a_host_is_replaced_while_it_follows(self) -> None:
        assert "transfers leadership" not in self.replace_running_host(leader=1)

    def test_the_cluster_grows_and_shrinks(self) -> None:
        with self.cluster() as nodes:
            printed = self.add_fourth_host(pages.ADD_HOST.replace(f" --replace {HOSTS[2]}", ""))
            nodes[0].run(pages.retrying(printed))
            self.make_leader(nodes[2])
            nodes.pop(2).run(pages.DISABLE)
            administer(nodes[0], pages.REMOVE_HOST)
            # As long as its folder exists, `init` treats the removed host as a member.
            peers = "ticketing init --add lock5.example.net | grep CLUSTER_PEERS="
            self.operator.run(f"{peers} | grep -F {HOSTS[2]}:5225")
            self.operator.run(f"{pages.RENEW.strip()} | grep -F nodes/{HOSTS[2]}")
            self.operator.run(pages.DELETE_FOLDER)
            self.operator.run(f"{peers} | grep -vF {HOSTS[2]}:5225")

    def test_a_node_is_moved_to_another_address(self) -> None:
        write_folder, reinstall, change_members = pages.MOVE_NODE
        with self.cluster() as (first, _, moved):
            moved.run(pages.STOP)
            self.network.rename(moved, "lock4.example.net")
            self.operator.run(write_folder + BE_PATIENT)
            # With its old data, the node refuses to start and names the runbook.
            self.operator.copy(f"ticketing-cluster/nodes/{moved.host}", moved)
            moved.run(pages.INSTALL.replace(HOSTS[0], moved.host))
            repeat(moved, """journalctl --unit ticketing | grep 'wrong address.*docs/operations/ADDRESSES.md'""")
            self.operator.copy(f"ticketing-cluster/nodes/{moved.host}", moved)
            moved.run(reinstall)
            first.run(pages.retrying(change_members))

    def test_all_addresses_change(self) -> None:
        write_files, stop, inspect, install, recover, join, promote, check = pages.MOVE_CLUSTER
        with self.cluster() as nodes:
            self.operator.run(CLIENT + "ticketing acquire --holder me --lease 1h kept; ticketing once --id 1 --remember 1d job -- true")
            self.operator.run(write_files + BE_PATIENT)
            self.on_all(stop)
            # The page calls the node with the newest data lock4.
            nodes.sort(key=lambda node: last_token(node.run(inspect)), reverse=True)
            for number, node in enumerate(nodes, 4):
                self.network.rename(node, f"lock{number}.example.net")
                self.operator.copy(f"ticketing-cluster/nodes/{node.host}", node)
                node.run(install.replace("lock4.example.net", node.host))
            newest, *others = nodes
            newest.run(self.quarantine(recover))
            for node in others:
                node.run(join)
            newest.run(pages.retrying(promote))
            repeat(self.operator, check)
            self.grant(ahead=999_999_000)
            # The name still holds its lock, and the run is still recorded.
            repeat(self.operator, CLIENT + "ticketing renew --holder me kept; ticketing once --id 1 --remember 1d job -- false")

    def test_two_of_three_disks_are_lost(self) -> None:
        with self.cluster() as (first, survivor, third):
            survivor.run(pages.STOP)
            # A grant that the survivor never sees.
            self.grant()
            self.lose_disk(first)
            self.lose_disk(third)
            self.on_all(pages.STOP)
            assert "last token" in survivor.run(pages.INSPECT_DATA)
            survivor.run(self.quarantine(pages.RECOVER))
            self.replace(first, third, at=survivor)
            self.grant(ahead=999_999_000)

    def test_a_backup_is_restored(self) -> None:
        with self.cluster() as (first, second, third):
            repeat(first, pages.ADMIN_ON_NODE + pages.SAVE)
            self.grant()
            self.on_all(pages.EMPTY)
            first.copy("ticketing.backup", third)
            third.run(self.quarantine(pages.RESTORE))
            self.replace(first, second, at=third)
            self.grant(ahead=999_999_000)

    def test_all_data_is_lost(self) -> None:
        with self.cluster() as (first, *others):
            for node in self.nodes:
                self.lose_disk(node)
            self.on_all(pages.START)
            repeat(first, "! ticketing status --check >said && grep 'no cluster exists' said")
            repeat(first, f"({BOOTSTRAP}) 2>&1 | grep 'has been in a cluster.*snapshot restore.*recover --tokens-from'")
            assert not self.operator.succeeds(CLIENT + "ticketing lock --wait 3 demo -- true")
            self.on_all(pages.EMPTY)
            first.run(pages.with_short_quarantine(pages.RECOVER_FROM_TOKEN))
            self.replace(*others, at=first)
            self.grant(ahead=4_999_999_000)

    def test_a_machine_remembers_a_cluster_that_it_finds_until_its_marker_is_deleted(self) -> None:
        marker = "/etc/ticketing/bootstrapped"
        with self.cluster() as (first, *_):
            assert "nothing was changed" in first.run(f"rm {marker}\n{BOOTSTRAP}")
            self.on_all(pages.EMPTY)
            self.on_all(pages.START)
            assert not first.succeeds(BOOTSTRAP)
            # One that is left from a trial at another address does not count.
            assert "have formed a cluster" in first.run(f"grep . {marker}; echo trial:5225 >{marker}\n{BOOTSTRAP}")
            self.on_all(pages.EMPTY)
            self.on_all(pages.START)
            assert "have formed a cluster" in first.run(f"rm {marker}\n{BOOTSTRAP}")
            self.token = 0

    def test_certificates_and_the_ca_are_renewed_and_replaced(self) -> None:
        with self.cluster():
            old, new = "ticketing-cluster/nodes/HOST", "new-cluster/nodes/HOST"
            self.operator.run(pages.RENEW)
            self.reload("PEER_TLS", pages.INSTALL_CERTIFICATE, f"{old}/node.pem")
            self.operator.run(pages.RENEW_CA)
            self.reload("PEER_TLS", pages.INSTALL_RENEWED_CA, f"{old}/ca.pem", f"{old}/node.pem")
            self.grant()

            def trust(file: str) -> None:
                self.operator.run(f"cp {file} ticketing-cluster/clients/")
                self.reload("PEER_TLS", pages.INSTALL_CA, file)
                self.grant()

            self.operator.run(pages.NEW_CA)
            trust("ca.pem")
            self.reload("PEER_TLS", pages.INSTALL_PAIR, f"{new}/node.pem", f"{new}/node.key")
            trust("new-cluster/clients/ca.pem")
            self.on_all(pages.RESTART)

    def test_the_cluster_secret_is_rotated(self) -> None:
        with self.cluster() as (first, *_):
            secret = self.operator.run(pages.NEW_SECRET + "cat new-secret")
            self.reload("CLUSTER_SECRET", pages.ADD_SECRET, "new-secret")
            self.reload("CLUSTER_SECRET", pages.DROP_SECRET)
            assert first.run("cat /etc/ticketing/node/cluster-secret") == secret
            first.run(pages.RESTART)

    def free_a_stuck_lock(self, machine: Machine, settings: str) -> None:
        self.operator.run(CLIENT + "ticketing acquire --holder gone --lease 1h jobs/nightly")
        repeat(machine, f"{settings}{pages.INSPECT_LOCK.strip()} | grep 'is held'")
        # On a busy machine the next leader may be too slow, and the transfer then fails.
        repeat(machine, settings + pages.CHANGE_CLUSTER)
        self.operator.run(CLIENT + "ticketing lock --wait 60 jobs/nightly -- true")

    def test_a_stuck_lock_is_freed_on_a_node(self) -> None:
        with self.cluster() as nodes:
            for node in nodes:
                repeat(node, pages.ADMIN_ON_NODE + pages.INSPECT_CLUSTER)
            self.free_a_stuck_lock(nodes[1], pages.ADMIN_ON_NODE)

    def test_a_stuck_lock_is_freed_and_a_backup_saved_through_the_open_admin_port(self) -> None:
        with self.cluster("--open-admin"):
            assert "last token" in self.operator.run(pages.ADMIN_FROM_AFAR + pages.SAVE)
            self.free_a_stuck_lock(self.operator, pages.ADMIN_FROM_AFAR)
