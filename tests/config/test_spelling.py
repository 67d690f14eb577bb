import pytest

from p2pgan.config.toml import config_from, fitted, typed_value, value_of
from p2pgan.errors import ConfigError
from p2pgan.request.sources import Sources


@pytest.fixture(params=["file", "option", "variable"])
def value_from(request, tmp_path):
    def value_from(key, text):
        path = tmp_path / "c.toml"
        path.write_bytes(f"# ours\r\n{key} = {text}\r\n".encode("utf-16"))
        variable = "P2PGAN_" + key.upper().replace(".", "__")
        sources = {
            "file": Sources({}, path),
            "option": Sources({}, assignments=[f"{key}={text}"]),
            "variable": Sources({}, environment={variable: f"{text}\r"}),
        }
        return value_of(sources[request.param].config(), key)

    return value_from


@pytest.mark.parametrize(
    ("key", "text", "value"),
    [
        ("iterations", "30.0", 30),
        ("daemon.http", "9100", "9100"),
        ("keys", "2031", "2031"),
        ("algorithm", '"centralized"', "centralised"),
        ("keys", '"centralized"', "centralized"),
        ("train.loss", '"hinge"', "hinge"),
        ("daemon.readers", "[3, 7]", ("3", "7")),
        ("daemon.readers", '"ann, bo"', ("ann", "bo")),
        ("judges.sharpness", "2.000", 2.0),
    ],
)
def test_every_source_takes_the_same(value_from, key, text, value):
    assert value_from(key, text) == value


@pytest.mark.parametrize(
    ("key", "text", "cause"),
    [
        ("iterations", "20.000", "20 or 20000"),
        ("score.samples", "2,000", "thousands"),
        ("log.part_bytes", "1.000.000", "thousands"),
        ("train.beta1", "0,5", "decimal point"),
        ("virtual.latency_s", '"lognormal:1,000"', "thousands"),
        ("daemon.readers", "[true]", "a list of"),
    ],
)
def test_every_source_refuses_the_same(value_from, key, text, cause):
    with pytest.raises(ConfigError, match=cause):
        value_from(key, text)


@pytest.mark.parametrize("text", ["2031.10", "2031-05-06", "true", "1_0"])
def test_text_keeps_its_spelling(text):
    assert Sources({}, assignments=[f"keys={text}"]).config().keys == text


@pytest.mark.parametrize(
    "text", ["[score]\nsamples = 5.000", '[recipe.grid.vary]\n"score.samples" = [500, 5.000]']
)
def test_a_file_names_the_line(tmp_path, text):
    (tmp_path / "c.toml").write_text(text)
    with pytest.raises(ConfigError, match=r"c\.toml: line 2: score\.samples"):
        Sources({}, tmp_path / "c.toml").config()


def test_numbers_in_a_list_of_texts_keep_their_spelling():
    assert typed_value("classes", "[+1, -1, 1_0]", "--set") == ["+1", "-1", "1_0"]
    assert fitted({"classes": typed_value("classes", "1_0", "--set")}) == {"classes": ["1_0"]}


def test_backslashes_of_a_path_are_no_escapes():
    with pytest.raises(ConfigError, match="two backslashes"):
        fitted({"dataset": typed_value("dataset", r'"folder:C:\new\train"', "--set")})


@pytest.mark.parametrize("key", ["train.loss", "daemon.readers"])
def test_a_dotted_key_as_one_name_is_sent_to_its_table(key):
    table, inner = key.split(".")
    with pytest.raises(ConfigError, match=f"give `{inner}` inside the table `{table}`"):
        config_from({key: "x"}, at="arguments")
