"""Measures one attack on live nodes and prints its row of the table.

    python -m tools.security --row 12
    python -m tools.security --row 14 --keys none

It starts its own daemons on loopback, and attacks only those.
"""

import sys
from collections.abc import Mapping
from typing import Final

from tools.reliability.command import measured
from tools.reliability.runs import Row
from tools.security import doors, floods, members

ROWS: Final[Mapping[str, Row]] = {
    "12": Row(
        what=f"{floods.FRAMES:,} mutated frames, beside an honest peer",
        bar=f"no crash, +{floods.FRAMES_MIB} MiB, {floods.GOODPUT:.0%} of the goodput",
        measure=floods.wrong_frames,
    ),
    "13": Row(
        what="ZeroMQ's own rules broken on raw connections",
        bar=f"closed within 18 s, +{floods.ABUSE_MIB} MiB",
        measure=floods.abuse,
    ),
    "14": Row(
        what="a message that never ends",
        bar=f"without a key +{floods.ENDLESS_MIB} MiB; a member is cut, and the node lives",
        measure=floods.endless,
    ),
    "15": Row(
        what=f"{floods.FLOODERS} members that flood",
        bar=f"{floods.FLOOD_SHARE:g} times all full queues",
        measure=floods.flood,
    ),
    "16": Row(
        what=f"callers without a key that counts, {doors.KEYS:,} with new ones among them",
        bar=f"0 messages get through; the honest peer is served within {doors.SERVED_S:g} s",
        measure=doors.unauthorised,
    ),
    "17": Row(
        what="a member takes another's id, or its route",
        bar="never; the victim goes on",
        measure=members.theft,
    ),
    "18": Row(
        what=f"an exchange that is sent {members.REPLAYS:,} times again",
        bar="0 accepted",
        measure=members.replay,
    ),
    "19": Row(
        what="vectors that are not finite, of another form, or far too large",
        bar="0 reach the mixing, and the weights are those of a run without them",
        measure=members.poison,
    ),
}

if __name__ == "__main__":
    sys.exit(measured("python -m tools.security", ROWS))
