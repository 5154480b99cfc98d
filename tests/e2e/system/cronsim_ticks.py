"""Prints cronsim's ticks for 1000 expressions, from shortly before each clock change in three zones."""

import json
import random
from datetime import datetime, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

from cronsim import CronSim

# Santiago changes at midnight.
CHANGES = {
    "Europe/Berlin": ["2024-03-31T01:00", "2024-10-27T01:00"],
    "America/New_York": ["2024-03-10T07:00", "2024-11-03T06:00"],
    "America/Santiago": ["2024-04-07T03:00", "2024-09-08T04:00"],
}
rng = random.Random(1)


def field(low, high, wildcard_share, *others):
    if rng.random() < wildcard_share:
        return "*"
    first, last = sorted(rng.sample(range(low, high + 1), 2))
    step = rng.randint(2, high // 2)
    span = f"{first}-{last}"
    forms = [str(first), f"{first},{last}", span, f"{span}/{step}", f"*/{step}"]
    return rng.choice([*forms, *others])


def exists(tick):
    """When cronsim skips to a day whose midnight does not exist, it returns that midnight."""
    return datetime.fromtimestamp(tick.timestamp(), tick.tzinfo).hour == tick.hour


cases = []
for _ in range(1000):
    fields = [
        field(0, 59, 0.1, "0", "30"),
        field(0, 23, 0.2, "0", "1", "2", "3", "23", "1-3"),
        field(1, 28, 0.7, "3,7,31"),
        field(1, 12, 0.8, "mar-nov"),
        field(0, 7, 0.6, "sun", "7", "mon-fri"),
    ]
    expression = " ".join(fields)
    for zone, changes in CHANGES.items():
        for change in changes:
            lead = timedelta(minutes=rng.choice([5, 70, 1600]))
            start = datetime.fromisoformat(change + "+00:00") - lead
            ticks = CronSim(expression, start.astimezone(ZoneInfo(zone)))
            ticks = islice(filter(exists, ticks), 10)
            cases.append([expression, zone, [int(tick.timestamp()) for tick in ticks]])
print(json.dumps(cases))
