"""Events and instructions as values."""

from msgspec import structs

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.events import Value
from p2pgan.record.schema import PeerSuspected


def test_repr_omits_the_payload():
    assert repr(ev.Packed(data=b"weights", number=3)) == "Packed(number=3, objection='')"


def test_every_field_of_bytes_is_a_payload_or_known_to_be_small():
    """Otherwise networks would end up in tapes and error texts."""
    unmarked = {
        field.name
        for kind in {**vars(ev), **vars(do)}.values()
        if isinstance(kind, type) and issubclass(kind, Value)
        for field in structs.fields(kind)
        if "bytes" in str(field.type) and field.name != kind.PAYLOAD
    }
    assert unmarked == {"route", "state"}


def test_a_typed_record_equals_one_made_of_fields():
    body = PeerSuspected(peer="B")
    typed = do.Record.of(body, 3)
    untyped = do.Record(kind="peer_suspected", fields={"peer": "B"}, clock=3)
    assert typed == untyped
    assert typed.body == untyped.body == body
    assert structs.replace(typed, fields={"peer": "C"}).body.peer == "C"
