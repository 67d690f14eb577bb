"""Words the log of a run whose model is not a built-in GAN."""

from p2pgan.config.scorers import OF_SINGLE, scorer_of
from p2pgan.inspect._named import beginning_of
from p2pgan.inspect.clock import RecordClock
from p2pgan.inspect.terminal.sentences import VECTORS, line_in_words, words
from p2pgan.inspect.terminal.tail import fields_of, head_of
from p2pgan.record.rundir import Log
from p2pgan.record.schema import Record
from p2pgan.user_code import is_own


def line_about_model(record: Record, clock: RecordClock) -> str:
    """Like `line_in_words`, for a run whose model need not be a generator and a discriminator."""
    if record.kind in VECTORS and len(fields_of(record)["nets"]) > 1:
        fields = fields_of(record) | {"nets": ["the model"]}
    elif record.kind == "consensus":
        fields = fields_of(record) | {"has_discriminator": bool(fields_of(record).get("d"))}
    else:
        return line_in_words(record, clock)
    return f"{head_of(record, clock)} {words(record.kind, fields)}"


def is_of_built_in_gan(log: Log) -> bool:
    """Returns whether a log is of a built-in GAN, as is assumed if it does not begin by saying."""
    settings = beginning_of(log).config
    return not (scorer_of(settings) in OF_SINGLE or is_own(str(settings.get("model"))))
