"""Vector sets as an application uses them, by redis-py in RESP2 and RESP3: articles by their topics."""

import pytest
import redis
from redis.commands.vectorset.commands import QuantizationOptions

ARTICLES = {
    "lions": ([9, 1, 0], {"year": 2019, "tags": ["africa", "cats"]}),
    "tigers": ([8, 2, 0], {"year": 2021, "tags": ["asia", "cats"]}),
    "football": ([0, 9, 1], {"year": 2021, "tags": ["ball"]}),
    "chess": ([0, 7, 6], None),
    "quarks": ([0, 0, 9], {"year": 1999, "tags": []}),
}
"""How much each is about animals, games and science, and its attributes."""


@pytest.mark.parametrize("quantization", [None, QuantizationOptions.NOQUANT])
def test_articles_are_found_by_topic(client: redis.Redis, quantization: QuantizationOptions | None) -> None:
    vectors = client.vset()
    for name, (topics, attributes) in ARTICLES.items():
        assert vectors.vadd("articles", topics, name, quantization=quantization, attributes=attributes) == 1
    assert vectors.vsim("articles", "lions", count=2) == ["lions", "tigers"]
    assert vectors.vsim("articles", [0, 1, 1], count=2) == ["chess", "football"]
    assert vectors.vsim("articles", "lions", filter=".year == 2021") == ["tigers", "football"]
    assert vectors.vsim("articles", "chess", filter='"cats" in .tags') == ["tigers", "lions"]
    scores = vectors.vsim("articles", "lions", with_scores=True, with_attribs=True)
    assert list(scores) == ["lions", "tigers", "football", "chess", "quarks"]
    assert scores["lions"] == {"score": pytest.approx(1, abs=1e-3), "attributes": ARTICLES["lions"][1]}
    assert scores["chess"]["attributes"] is None
    assert vectors.vemb("articles", "chess") == pytest.approx([0, 7, 6], abs=0.1)
    assert vectors.vinfo("articles")["size"] == vectors.vcard("articles") == 5


def test_in_a_transaction_and_a_script(client: redis.Redis) -> None:
    pipeline = client.pipeline()
    for name, (topics, _) in ARTICLES.items():
        pipeline.execute_command("VADD", "articles", "VALUES", 3, *topics, name)
    pipeline.copy("articles", "copy")
    pipeline.execute_command("VREM", "articles", "lions")
    pipeline.execute()
    script = "return redis.call('VSIM', KEYS[1], 'VALUES', 3, 1, 0, 0, 'COUNT', 1)"
    assert client.eval(script, 1, "articles") == ["tigers"]
    assert client.eval(script, 1, "copy") == ["lions"]
