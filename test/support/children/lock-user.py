"""The counterpart of lock-user.ts for redis-py."""
import json
import random
import select
import sys
import time

import redis


def report(event):
    print(json.dumps({"event": event, "at": time.monotonic_ns() // 1000}), flush=True)


client = redis.Redis.from_url(sys.argv[-1])
while True:
    order = sys.stdin.readline().strip() if select.select([sys.stdin], [], [], 0)[0] else None
    if order in ("stop", ""):
        break
    with client.lock("mutex:report", timeout=int(sys.argv[-2]) / 1000, sleep=0.02):
        report("enter")
        if order == "hang":
            report("hanging")
            sys.stdin.read()
        time.sleep(0.02)
        report("leave")
    time.sleep(random.uniform(0.01, 0.05))
