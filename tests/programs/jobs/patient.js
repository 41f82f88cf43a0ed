// Catches TERM, and only keeps waiting for its child.
process.on("SIGTERM", () => {});
require("node:child_process").spawn("./worker.sh", { stdio: "inherit" });
