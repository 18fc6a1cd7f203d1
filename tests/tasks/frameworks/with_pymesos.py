"""Runs one shell command with pymesos and prints its final state: with_pymesos.py HOST:PORT COMMAND"""

import queue
import sys

from pymesos import MesosSchedulerDriver, Scheduler

address, command = sys.argv[1:]
ended = queue.Queue()


class OneTask(Scheduler):
    is_launched = False

    def resourceOffers(self, driver, offers):
        for offer in offers:
            if self.is_launched:
                driver.declineOffer(offer["id"])
                continue
            amounts = {"cpus": 0.1, "mem": 64}
            task = {
                "name": "pymesos",
                "task_id": {"value": "pymesos"},
                "agent_id": offer["agent_id"],
                "resources": [{"name": name, "type": "SCALAR", "scalar": {"value": amounts[name]}} for name in amounts],
                "command": {"value": command},
            }
            driver.launchTasks(offer["id"], [task])
            self.is_launched = True

    def statusUpdate(self, driver, status):
        if status.get("reason") == "REASON_INVALID_OFFERS":
            self.is_launched = False
        elif status["state"] not in ("TASK_STARTING", "TASK_RUNNING"):
            ended.put(status)


driver = MesosSchedulerDriver(OneTask(), {"user": "", "name": "pymesos"}, address)
driver.start()
status = ended.get(timeout=90)
print(status["state"], status.get("message", ""))
driver.stop()
