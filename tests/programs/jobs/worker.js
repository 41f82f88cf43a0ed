// Needs its child to clean up, and gives up at a second TERM, as Terraform does.
const { spawn } = require("node:child_process");

let isStopping = false;
process.on("SIGTERM", () => {
  if (isStopping) process.exit(1);
  isStopping = true;
  setTimeout(() => child.stdin.end("\n"), 2000);
});
const child = spawn("sh", ["-c", ": >ready; read -r line && : >cleaned"]);
