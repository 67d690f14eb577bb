"""Plays seeded lives of a study, and prints those that break a rule of the agreement.

python -m tools.reliability.study_lives 5000
"""

import argparse
import sys
from collections import Counter

from tools.reliability.study_lives.life import Life
from tools.reliability.study_lives.sites import quick_signatures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("lives", type=int)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    arguments = parser.parse_args()
    events = Counter[str]()
    with quick_signatures():
        for seed in range(arguments.first, arguments.first + arguments.lives):
            life = Life(seed)
            try:
                life.play()
            except Exception as error:  # noqa: BLE001 - a crash is a finding like any other
                print(f"seed {seed}: {error!r}", flush=True)
                events["violation"] += 1
            events.update(life.events)
            if seed % 250 == 249:
                print(f"up to seed {seed}: {events['violation']} violations", flush=True)
    print(f"{arguments.lives} lives, {events['violation']} violations; lives with each event:")
    for event, count in events.most_common():
        print(f"{count:7} {event}")
    return 1 if events["violation"] else 0


sys.exit(main())
