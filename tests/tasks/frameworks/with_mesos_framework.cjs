// Runs one shell command with npm's mesos-framework and prints its final state: with_mesos_framework.cjs HOST:PORT COMMAND
const { Mesos, Scheduler } = require("mesos-framework");

const [address, command] = process.argv.slice(2);
const [host, port] = address.split(":");
const commandInfo = new (Mesos.getMesos().CommandInfo)(null, null, true, command);
const scheduler = new Scheduler({
  masterUrl: host,
  port,
  logging: { level: "error" },
  tasks: { one: { instances: 1, commandInfo, resources: { cpus: 0.1, mem: 64, disk: 0, ports: 1 } } },
});

scheduler.on("ready", () => scheduler.subscribe());
scheduler.on("error", (error) => console.error(error));
scheduler.on("update", ({ status }) => {
  // The library launches the task again if its offer has expired.
  if (["TASK_STARTING", "TASK_RUNNING"].includes(status.state) || status.reason === "REASON_INVALID_OFFERS") return;
  console.log(status.state, status.message ?? "");
  scheduler.on("sent_teardown", () => process.exit(0));
  // The library subscribes again when the teardown ends its stream.
  scheduler.subscribe = () => {};
  scheduler.teardown();
});
setTimeout(() => process.exit(1), 90_000);
