"""The schedulers that the READMEs of Java and Node.js use for their jobs."""

from pathlib import Path

# Debian's Spring 4.3.
SPRING = [Path(f"/usr/share/java/spring3-{name}.jar") for name in ("aop", "beans", "context", "core", "expression")]
SPRING.append(Path("/usr/share/java/commons-logging.jar"))

# A stand-in, because the gate cannot reach npm.
NODE_CRON = Path(__file__).resolve().parent / "node-cron"
