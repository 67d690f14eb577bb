import pytest

from p2pgan.errors import ConfigError
from p2pgan.text.numbers import number_in


@pytest.mark.parametrize("text", ["2345.5", "2345,5", "2,3455E+03", "+2.3455e3"])
def test_a_point_and_a_comma_give_the_same(text):
    assert number_in(text, "here", ConfigError) == 2345.5


@pytest.mark.parametrize("text", ["", ".", "e5", "1,2,3", "10.0.0.1", "nan", "3 ms", "2,345.5"])
def test_what_is_no_number(text):
    assert number_in(text, "here", ConfigError) is None


def test_a_point_is_a_decimal_point_between_commas():
    assert number_in("2.500", "here", ConfigError) == 2.5


@pytest.mark.parametrize(("text", "separator"), [("2.500", ";"), ("2,500", ";"), ("2,500", ",")])
def test_two_readings_are_both_named(text, separator):
    with pytest.raises(ConfigError, match=r"2\.5 or 2500"):
        number_in(text, "here", ConfigError, separator)
