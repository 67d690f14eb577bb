"""Colors, titles and file names of a comparison's figures."""

import pytest

from p2pgan.comparison.panels import COLOR_OF, caption_of, colors_of, file_name
from p2pgan.mixing.algorithms import ALGORITHMS


def test_every_method_of_a_comparison_has_a_color_of_its_own():
    assert COLOR_OF.keys() <= ALGORITHMS.keys()
    assert len(set(COLOR_OF.values())) == len(COLOR_OF)
    variants = {f"variant {number}": "gossip" for number in range(8)}
    colors = colors_of({**variants, "gossip": "gossip", "gosgd": "gosgd", "new": "new"})
    assert (colors["gossip"], colors["gosgd"]) == (COLOR_OF["gossip"], COLOR_OF["gosgd"])
    assert len(set(colors.values())) == len(colors)
    assert colors_of({"rarely": "fl-gan"}) == {"rarely": COLOR_OF["fl-gan"]}


def test_more_methods_than_colors_are_drawn_all_the_same():
    names = {f"variant {number}": "gossip" for number in range(40)}
    assert colors_of(names).keys() == names.keys()


@pytest.mark.parametrize("value", ["watts-strogatz:4,0.1", "/home/me/x.json"])
def test_file_names_can_be_files(value):
    name = file_name("scores", {"overlay": value})
    assert name.startswith("scores-overlay-")
    assert not set(name) & set("/:, ")


def test_large_and_small_numbers_have_files_of_their_own():
    assert len({file_name("scores", {"rate": rate}) for rate in (1e30, 1e-30)}) == 2


def test_titles_have_the_values_below():
    assert caption_of("FID", {"fanout": 2}) == "FID; fanout = 2"
    assert caption_of("FID", {}) == "FID"
