"""The rows of the table of faults for Java, Node.js and Rust, and the other examples that are no services."""

import re
import time

from service_builds import build_java, build_node, build_rust
from service_calendar import BERLIN, CALENDAR_CELLS
from service_cell import Cell, Job, Leader, Service, Task
from service_examples import Example

JAVA, NODE, RUST = (f"clients/{language}/README.md" for language in ("java", "typescript", "rust"))

# The exit code of a JVM that has run its shutdown hooks after TERM.
JVM_AFTER_TERM = 143

JAVA_STEP = """public class Example {
    static String step(String run, String name) {
        try (var socket = new java.net.Socket("127.0.0.1", Integer.parseInt(System.getenv("STEP_PORT")))) {
            socket.getOutputStream().write((System.getenv("REPLICA") + " " + run + " " + name + "\\n").getBytes());
            if (socket.getInputStream().readAllBytes()[0] != 'o') throw new IllegalStateException("the step failed");
            return name;
        } catch (java.io.IOException failure) {
            throw new java.io.UncheckedIOException(failure);
        }
    }
"""
JAVA_SERVICE = {
    "public class Example {": JAVA_STEP,
    re.compile(r"Thread.sleep\(\d+\); // A service would run until TERM"): "Thread.sleep(1L << 40); //",
}

NODE_STEP = """
import { connect } from "node:net";
import { text } from "node:stream/consumers";

async function step(run, name) {
  const socket = connect(Number(process.env.STEP_PORT), "127.0.0.1");
  socket.write(`${process.env.REPLICA} ${run} ${name}\\n`);
  if ((await text(socket)) !== "ok\\n") throw new Error("the step failed");
}
"""
NODE_SERVICE = {re.compile(r".*// Stands in for a deploy.*"): "", re.compile(r"\Z"): NODE_STEP.replace("\\", r"\\")}

RUST_STEP = """
async fn step(run: &str, name: &str) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut socket = tokio::net::TcpStream::connect(format!("127.0.0.1:{}", std::env::var("STEP_PORT")?)).await?;
    socket.write_all(format!("{} {run} {name}\\n", std::env::var("REPLICA")?).as_bytes()).await?;
    if socket.read_u8().await? == b'o' { Ok(()) } else { Err("the step failed".into()) }
}

use ticketing_client::"""
RUST_MAIN = """
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    import(&ticketing_client::ClientBuilder::from_env()?.build()?).await
}

async fn import("""


def run_past_the_end_of_its_period(cell: Cell) -> None:
    """The next period must get its run, although the call before it ended in that period."""
    cell.holds = lambda step: step is cell.steps[0] and time.time() < (int(step.run) + 1) * 60 + 0.2
    cell.start("a")
    first = cell.await_step("the job begins", lambda _: True)
    second = cell.await_step("another run begins", lambda step: step.run != first.run)
    assert int(second.run) == int(first.run) + 1, f"the run {first.run} was followed by {second.run}"


def import_loses_its_lock(cell: Cell) -> None:
    """The release fails in this outage too, but the work has not ended."""
    cell.holds = lambda _: True
    cell.start("a")
    cell.await_step("the import begins", cell.holds)
    cell.leaving.add("a")
    cell.cluster.kill(0)
    cell.await_exit("a", 1)
    assert re.search("(?s)removing the partial import.*LockLost", cell.replicas["a"].output())


SERVICES: list[Service] = [
    Job(
        name="java-job",
        example=Example(JAVA, ".once("),
        changes={
            '"30 1 * * *"': 'System.getenv("SCHEDULE")',
            'System.out.println("writing the report of " + run);': 'step(run, "write");',
            '"booked the report of " + run': 'step(run, "book")',
            **JAVA_SERVICE,
        },
        build=build_java,
        key="report",
        clean_exit=JVM_AFTER_TERM,
        steps=("write", "book"),
        complaint="did not complete",
        retries=True,
        extras=CALENDAR_CELLS,
    ),
    Leader(
        name="java-leader",
        example=Example(JAVA, ".elect("),
        changes={
            'System.out.println("leading with token " + leadership.token());': 'step("-", "-");',
            # Like a call to a database, this step does not throw at an interrupt.
            "Thread.sleep(1000); // One step": "java.util.concurrent.locks.LockSupport.parkNanos(1_000_000_000); //",
            **JAVA_SERVICE,
        },
        build=build_java,
        key="scheduler",
        clean_exit=JVM_AFTER_TERM,
    ),
    Job(
        name="node-job",
        example=Example(NODE, "chargeFees"),
        changes={
            '"0 0 * * *"': "process.env.SCHEDULE",
            '"UTC"': f'"{BERLIN}"',
            re.compile(r"console.log\(`charged fee/.*"): "await step(run.id, account);",
            **NODE_SERVICE,
        },
        build=build_node,
        key="fees",
        steps=("ann", "bob"),
        complaint="fees: (?!done)",
        retries=True,
        extras=CALENDAR_CELLS,
    ),
    Leader(
        name="node-leader",
        example=Example(NODE, ".elect("),
        changes={"console.log(`leading with token ${leadership.token}`);": 'await step("-", "-");', **NODE_SERVICE},
        build=build_node,
        key="scheduler",
    ),
    Job(
        name="rust-job",
        example=Example(RUST, "async fn nightly("),
        changes={
            "86_400": "60",
            ', "cleanup"': "",
            "let ledger =": 'let run = &ticket.run().unwrap().id; step(run, "write").await?; let ledger =',
            'println!("{job} runs under token {}", ticket.token())).await': 'step(run, "book").await).await?',
            "use ticketing_client::": RUST_STEP,
        },
        build=build_rust,
        key="report",
        steps=("write", "book"),
        complaint="report: ",
        retries=False,
        not_applicable={"changed-schedule": "it has a period, whose run is due at any time within it"},
        extras={"long-run": run_past_the_end_of_its_period},
    ),
    Leader(
        name="rust-leader",
        example=Example(RUST, ".elect("),
        changes={
            "std::future::pending().await": """loop {
                step("-", "-").await?;
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }""",
            "use ticketing_client::": RUST_STEP,
        },
        build=build_rust,
        key="scheduler",
    ),
    Task(
        name="rust-import",
        example=Example(RUST, "async fn import("),
        changes={
            'println!("importing under token {}", ticket.token())': 'step("-", "import").await.unwrap()',
            "async fn import(": RUST_MAIN,
            "use ticketing_client::": RUST_STEP,
        },
        build=build_rust,
        key="import",
        extras={"loss": import_loses_its_lock},
    ),
]

ONE_BLOCK = "it runs one block and exits, and a block ends as its bare function would"
TOUR = "a tour of calls, which does no work"
UNIT_TEST = "a unit test, which has no cluster"
FENCE = "one function, which the tests of the page on fencing run against the real store"

EXEMPT: dict[Example, str] = {
    Example("README.md", "request.run("): ONE_BLOCK,
    Example(JAVA, "String advice"): ONE_BLOCK,
    Example(JAVA, "acquireSticky"): TOUR,
    Example(JAVA, "MemoryClient"): UNIT_TEST,
    Example(NODE, "pass this with every write"): ONE_BLOCK,
    Example(NODE, "acquireSticky"): TOUR,
    Example(NODE, "MemoryClient"): UNIT_TEST,
    Example(RUST, '"order-1"'): ONE_BLOCK,
    Example(RUST, "acquire_sticky"): TOUR,
    Example("clients/rust/examples/axum.rs"): "each request is one block, and nothing is repeated or scheduled",
    Example("clients/rust/examples/tower.rs"): "each call is one block, and nothing is repeated or scheduled",
    Example("clients/rust/examples/fencing.rs"): "a demonstration, whose store is a variable",
    Example("clients/rust/examples/conformance.rs"): "the adapter for the conformance kit",
    Example("docs/guide/FENCING.md", "def update("): FENCE,
    Example("docs/guide/FENCING.md", "def publish("): FENCE,
    Example("docs/guide/FENCING.md", "def repair("): FENCE,
}
