"""When a silent node counts as dead."""

from makoredis.placement.silence import Silence


def observed(times, silence=None, **facts):
    silence = silence or Silence()
    for now in times:
        silence.observe(facts.get("silent", [3]), now, has_majority=facts.get("has_majority", True))
    return silence


def test_silence_counts_from_the_first_observation():
    silence = observed(range(1000, 1006))
    assert silence.at_least(5) == {3} and not silence.at_least(6)


def test_the_observers_own_pause_does_not_count():
    assert observed([1000, 1001, 2000, 2001]).seconds == {3: 2}


def test_a_word_from_the_node_or_the_loss_of_the_majority_starts_the_count_again():
    for facts in ({"silent": []}, {"has_majority": False}):
        silence = observed([1010], observed(range(1000, 1010)), **facts)
        assert not observed([1011, 1012], silence).at_least(3)
