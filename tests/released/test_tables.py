"""The reader of label tables that 0.2.0 offered still gives its results."""

from PIL import Image

from p2pgan.data.images._tables import with_tables
from p2pgan.data.images.tree import images_below


def test_only_the_images_that_a_table_lists_are_returned(tmp_path):
    for name in "abc":
        Image.new("L", (8, 8)).save(tmp_path / f"{name}.png")
    assert with_tables(images_below(tmp_path), []) is None
    (tmp_path / "labels.csv").write_text("file_name,label\na.png,dark\nb.png,light\n")
    listed = with_tables(images_below(tmp_path), [])
    labels = {path: entry.label for path, entry in listed.items()}
    assert labels == {("a.png",): "dark", ("b.png",): "light"}
