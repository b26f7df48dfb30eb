import { existsSync } from "node:fs";

// This replaces the job that the recipe declares.
runJob = async () => {
  console.log(`begins ${process.pid}`);
  while (existsSync("busy")) await new Promise((resolve) => setTimeout(resolve, 50));
  console.log(`ends ${process.pid}`);
  if (existsSync("outage")) throw new Error("no database");
};

// The recipe goes here.

// This keeps the process alive, as a server would.
setInterval(() => {}, 3_600_000);

// The signal handler of docs/shutdown.md is appended below, and also stops a scheduled job.
async function stopReports() {}
