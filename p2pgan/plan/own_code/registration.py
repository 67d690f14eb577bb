"""Checks a user's algorithm, rule or loss, and registers it under an own name."""

from collections.abc import Mapping
from typing import Any

from p2pgan.errors import ConfigError
from p2pgan.gan.losses import OWN_LOSSES
from p2pgan.gan.own_loss import Loss, differentiated
from p2pgan.mixing.algorithms import ALGORITHMS, OWN_ALGORITHMS
from p2pgan.mixing.own import Algorithm, Rule
from p2pgan.mixing.own_calls import OwnCode, described
from p2pgan.mixing.robust import OWN_RULES, OwnRule
from p2pgan.plan.own_code.digest import code_text
from p2pgan.user_code import Brought, defined_at, own_name, signature_of_code


def register_algorithm(code: Brought) -> str:
    """Checks and registers a user's `p2pgan.Algorithm`; returns its name, `own-LABEL-DIGEST`.

    Raises:
        ConfigError: with file and line, for another type or a function with the wrong signature.
    """
    own = _instance(code, Algorithm, "draw=..., mix=...")
    _check_functions(code, {"draw": "at", "mix": "at, own, arrivals"}, optional=True)
    _check_functions(code, {"send": "at, own", "read": "own, message"}, optional=True)
    _check_field(code, "send", "given with `read`", fits=bool(own.send or not own.read))
    _check_field(code, "apart", "`True` or `False`", fits=isinstance(own.apart, bool))
    if own.exchange_every is not None:
        _check_count(code, "exchange_every")
    period = own.exchange_every or ALGORITHMS["gossip"].usual_period
    name = _name(code, own.draw, own.mix, own.apart, period, *filter(None, (own.send, own.read)))
    return OWN_ALGORITHMS.add(name, OwnCode(own, code.place))


def register_rule(code: Brought) -> str:
    """Checks and registers a user's aggregation rule; returns its name, `own-LABEL-DIGEST`.

    The rule is a `p2pgan.Rule` or a plain function.
    """
    if callable(code.value):
        code = code._replace(value=Rule(code.value))
    own = _instance(code, Rule, "function")
    _check_functions(code, {"aggregate": "vectors, weights, centre"})
    _check_count(code, "vectors_min")
    rule = OwnRule(own, defined_at(own.aggregate) or code.place)
    return OWN_RULES.add(_name(code, own.aggregate, own.vectors_min), rule)


def register_loss(code: Brought) -> str:
    """Checks and registers a user's `p2pgan.Loss`; returns its name, `own-LABEL-DIGEST`."""
    own = _instance(code, Loss, "real=..., fake=..., generator=...")
    _check_functions(code, dict.fromkeys(("real", "fake", "generator"), "logits"))
    _check_functions(code, {"penalty": "discriminator, real, fake, uniform"}, optional=True)
    labelled = code._replace(label=code.label or "loss")
    name = _name(labelled, own.real, own.fake, own.generator, own.penalty)
    return OWN_LOSSES.add(name, differentiated(own, name, code.place))


def _instance[Value: (Algorithm, Rule, Loss)](
    code: Brought, kind: type[Value], arguments: str
) -> Value:
    if not isinstance(code.value, kind):
        raise ConfigError(
            expected=f"a `p2pgan.{kind.__name__}`",
            got=f"a value of type `{type(code.value).__name__}`",
            at=code.place,
            hint=f"define `mine = p2pgan.{kind.__name__}({arguments})`, and pass `FILE.py:mine`",
        )
    _check_field(code, "name", "text", fits=isinstance(code.value.name, str))
    return code.value


def _check_functions(code: Brought, wanted: Mapping[str, str], *, optional: bool = False) -> None:
    """Raises a `ConfigError` unless fields of the user's object have the right signatures.

    `wanted` maps each field's name to the arguments that its function must accept. With `optional`,
    a field may also be `None`.
    """
    for field, arguments in wanted.items():
        function, expected = getattr(code.value, field), f"a function that takes `({arguments})`"
        if function is None and optional:
            continue
        _check_field(code, field, expected, fits=callable(function))
        try:
            signature = signature_of_code(function)
            signature.bind(*arguments.split())
        except ValueError:  # PyTorch's built-in functions have no signature
            continue
        except TypeError:
            raise ConfigError(
                expected=f"`{field}` to be {expected}",
                got=f"one that takes `({', '.join(signature.parameters)})`",
                at=defined_at(function) or code.place,
            ) from None


def _check_count(code: Brought, field: str) -> None:
    count = getattr(code.value, field)
    _check_field(code, field, "a whole number above 0", fits=type(count) is int and count > 0)


def _check_field(code: Brought, field: str, expected: str, *, fits: bool) -> None:
    if not fits:
        got = described(getattr(code.value, field))
        raise ConfigError(expected=f"`{field}` to be {expected}", got=got, at=code.place)


def _name(code: Brought, *parts: object) -> str:
    own: Any = code.value
    labels = (code.label, *(getattr(part, "__name__", "") for part in parts))
    label = own.name or next(filter(str.isidentifier, labels), type(own).__name__.lower())
    return own_name(label, code_text(*parts))
