"""What a dishonest member can sign and send."""

import random
from typing import Final

import msgspec
import torch
from msgspec.structs import replace

from p2pgan.compression.formats import words
from p2pgan.study._decisions import list_digest
from p2pgan.study.agreement import Vote
from p2pgan.study.contributions import Parcel, Share
from p2pgan.study.members import Entry, _Order
from p2pgan.study.replica import Letter, Result
from p2pgan.study.signing import COUNT_MAX, Signed, digest_of
from tools.reliability.study_lives.sites import MESSAGE_BYTES, VALUES, Site, _seal

_PADDING: Final = bytes(MESSAGE_BYTES)


def lying(site: Site, letter: Letter, rng: random.Random) -> Letter:
    """Returns `letter` with one of its parts replaced by a lie."""
    members, signer = site.members, site.signer
    kind = rng.choice(["vote"] * 4 + ["proof", "offer", "entry", "parcel", "name"])
    if kind in ("vote", "proof"):
        data = msgspec.msgpack.encode(Result(words(torch.full((VALUES,), rng.random())), {}))
        if rng.random() < 0.1:
            data = _padded(data, 5 * _PADDING)
        signed = signer.sign(_status(site, digest_of(data), rng), members.study)
        signed = _maybe_padded(signed, members.study, rng)
        proof = [signed] * rng.choice([1, 5])
        if rng.random() < 0.5:  # others' true votes, or forgeries of them
            proof += site.replica.signed.values()
            proof += [replace(signed, key=one.key) for one in members.admitted.values()]
        return replace(
            letter,
            statuses=[*letter.statuses, signed],
            result=data,
            proofs=[proof] if kind == "proof" else letter.proofs,
        )
    if kind == "offer":
        names = [*members.admitted, "nobody"]
        return replace(letter, rounds=dict.fromkeys(names, COUNT_MAX), wants={"nobody": 5})
    if kind == "entry":
        removal = Entry(number=1, name=rng.choice(members.current))
        order = _Order(number=1, kind="end", remaining=(signer.key,))
        return replace(letter, entries=[signer.sign(rng.choice([removal, order]), members.study)])
    if kind == "parcel":
        whole = words(torch.full((rng.choice([VALUES, 3]),), rng.choice([0.5, torch.nan])))
        share = Share(round=rng.choice([0, 9]), iterations=3, digest=digest_of(whole))
        signed = _maybe_padded(signer.sign(share, members.study), members.study, rng)
        parcel = Parcel(signed, [b"?"], rng.choice([whole, b""]))
        return replace(letter, parcel=parcel)
    return replace(letter, decided=digest_of(b"?"), listed="", number=1, result=b"?")


def _padded(data: bytes, padding: bytes) -> bytes:
    """Returns an encoded struct with one more field, which its readers ignore."""
    return msgspec.msgpack.encode(msgspec.msgpack.decode(data) | {"padding": padding})


def _maybe_padded(signed: Signed, study: str, rng: random.Random) -> Signed:
    if rng.random() >= 0.1:
        return signed
    body = _padded(signed.body, _PADDING)
    return Signed(body, signed.key, _seal(signed.key, body, study))


def _status(site: Site, value: str, rng: random.Random) -> msgspec.Struct:
    """Returns a new status with a false vote, which may be for the proposal `value`."""
    replica = site.replica
    model = rng.choice([*replica.statuses.values()]).vote
    number = rng.choice([model.promised[0], model.promised[0] + 1, 1000, COUNT_MAX])
    ballot, alone = (number, rng.choice([site.name, model.promised[1]])), (site.signer.key,)
    votes = [
        model,
        replace(model, promised=ballot),
        replace(model, promised=ballot, accepted=ballot, value=value, voters=()),
        replace(model, promised=ballot, accepted=ballot, value=list_digest(alone), voters=alone),
        replace(model, value=value, confirmed=value, voters=()),
        Vote(accepted=ballot, value=digest_of(b"?"), epoch=(COUNT_MAX, 0), scope=value),
    ]
    replica.declare()
    status = replace(replica.status, vote=rng.choice(votes), is_done=rng.random() < 0.8)
    return replace(status, version=(status.version[0], status.version[1] + 1))
