"""Runs one shell command with task_processing and prints its final state: with_task_processing.py HOST:PORT COMMAND [IMAGE]"""

import sys

from task_processing.task_processor import TaskProcessor

address, command, *image = sys.argv[1:]
processor = TaskProcessor()
processor.load_plugin(provider_module="task_processing.plugins.mesos")
executor = processor.executor_from_config(provider="mesos_task", provider_config={"mesos_address": address, "role": "*"})
container = {"image": image[0]} if image else {"containerizer": "MESOS"}
executor.run(executor.TASK_CONFIG_INTERFACE(cmd=command, **container))
while True:
    event = executor.get_event_queue().get(timeout=90)
    if event.kind == "task" and event.terminal:
        break
print(event.raw["state"], event.raw.get("message", ""))
executor.stop()
