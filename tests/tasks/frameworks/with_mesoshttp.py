"""Runs one shell command with mesoshttp and prints its final state: with_mesoshttp.py HOST:PORT COMMAND"""

import queue
import sys
import threading

from mesoshttp.client import MesosClient

address, command = sys.argv[1:]
client = MesosClient(mesos_urls=[f"http://{address}"])
launched, ended = threading.Event(), queue.Queue()


def on_offers(offers):
    for offer in offers:
        if launched.is_set():
            offer.decline()
            continue
        amounts = {"cpus": 0.1, "mem": 64}
        task = {
            "name": "mesoshttp",
            # The library counts characters where RecordIO counts bytes.
            "task_id": {"value": "mesoshttp-\u00e9"},
            "agent_id": offer.get_offer()["agent_id"],
            "resources": [{"name": name, "type": "SCALAR", "scalar": {"value": amounts[name]}} for name in amounts],
            "command": {"value": command},
        }
        offer.accept([task])
        launched.set()


def on_update(update):
    status = update["status"]
    if status.get("reason") == "REASON_INVALID_OFFERS":
        launched.clear()
    elif status["state"] not in ("TASK_STARTING", "TASK_RUNNING"):
        ended.put(status)


client.on(MesosClient.OFFERS, on_offers)
client.on(MesosClient.UPDATE, on_update)
threading.Thread(target=client.register, daemon=True).start()
status = ended.get(timeout=90)
print(status["state"], status.get("message", ""))
client.get_driver().tearDown()
