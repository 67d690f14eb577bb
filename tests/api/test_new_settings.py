"""The settings that each command would store for a new run."""

from p2pgan.api.new_settings import settings_of_new_run
from p2pgan.api.sources import Sources


def test_a_value_that_the_user_has_set_is_told_from_one_that_follows():
    sources = Sources({"iterations": 77, "model": "mlp-digits"})
    values, reasons = settings_of_new_run(sources, "simulate", (), print)
    assert (values["iterations"], reasons["iterations"]) == (77, "you have set it")
    assert "follows from" in reasons["batch_size"]
    assert "seed" not in values


def test_only_a_comparison_measures_the_final_quality_for_its_own_sake():
    for command in ("simulate", "compare"):
        _, reasons = settings_of_new_run(Sources({}), command, (), print)
        assert ("a comparison" in reasons.get("score.final_samples", "")) == (command == "compare")
