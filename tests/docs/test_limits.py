"""Every field of a message has a limit, as the manual says."""

import msgspec
from msgspec import inspect

from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import Message


def unbounded(kind, at):
    """Paths of the unbounded fields of a type."""
    match kind:
        case inspect.StructType():
            for field in kind.fields:
                yield from unbounded(field.type, f"{at}.{field.name}")
        case inspect.UnionType():
            for one in kind.types:
                yield from unbounded(one, at)
        case inspect.TupleType():
            for place, one in enumerate(kind.item_types):
                yield from unbounded(one, f"{at}[{place}]")
        case inspect.DictType():
            if kind.max_length is None:
                yield at
            yield from unbounded(kind.key_type, f"{at} key")
            yield from unbounded(kind.value_type, f"{at}[]")
        case inspect.VarTupleType() | inspect.ListType():
            if kind.max_length is None:
                yield at
            yield from unbounded(kind.item_type, f"{at}[]")
        case inspect.StrType() | inspect.BytesType():
            if kind.max_length is None:
                yield at
        case inspect.IntType() | inspect.FloatType():
            if kind.ge is None or kind.le is None:
                yield at
        case inspect.LiteralType() | inspect.BoolType() | inspect.NoneType():
            pass
        case _:
            yield f"{at}: {kind}"


def test_every_field_of_every_message_is_bounded():
    assert list(unbounded(inspect.type_info(Message), "message")) == []


def test_what_a_newcomer_is_told_is_bounded_as_a_whole():
    """Its texts are as long as they like, within `MAX_CHARTER_BYTES`."""
    found = list(unbounded(inspect.type_info(Charter), "charter"))
    assert found == ["charter.config", "charter.overlay"]


def test_a_field_without_a_bound_is_seen():
    class Careless(msgspec.Struct):
        text: str
        parts: tuple[bytes, ...]
        number: int

    found = list(unbounded(inspect.type_info(Careless), "x"))
    assert found == ["x.text", "x.parts", "x.parts[]", "x.number"]
