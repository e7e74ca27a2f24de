"""The first documents in an order are those that sorting all of them would give."""

from random import Random

import numpy as np
import pytest

from makoredis.search.sorting import by_number, by_text, smallest


@pytest.mark.parametrize("count", [1, 5, 40, 100])
def test_the_smallest_are_found_in_order(count: int) -> None:
    keys = np.array([Random(at).randrange(9) for at in range(60)], np.float64)
    assert smallest(keys, count).tolist() == sorted(range(60), key=lambda at: keys[at])[:count]


@pytest.mark.parametrize("choices", [1, 3, 50, 5000])
@pytest.mark.parametrize("count", [1, 10, 700])
def test_the_smallest_of_many_are_found_with_few_or_many_ties(count: int, choices: int) -> None:
    keys = np.array(Random(1).choices(range(choices), k=1500), np.float64)
    assert smallest(keys, count).tolist() == sorted(range(1500), key=lambda at: keys[at])[:count]


@pytest.mark.parametrize("is_descending", [False, True])
@pytest.mark.parametrize("count", [1, 7, 30, 100])
def test_those_without_a_value_are_last(count: int, is_descending: bool) -> None:
    """Of equal ones the first is first; the last, where the order is descending."""
    values = [None if at % 4 == 3 else Random(at).randrange(5) for at in range(40)]
    places = np.array([at for at in range(40) if at % 3])
    order = places.tolist()[::-1] if is_descending else places.tolist()
    expected = sorted(order, key=lambda at: (values[at] is None, (-1 if is_descending else 1) * (values[at] or 0)))[
        :count
    ]
    numbers = np.array([np.nan if value is None else value for value in values])
    assert by_number(places, numbers, count, is_descending=is_descending).tolist() == expected
    texts = [None if value is None else f"v{value}" for value in values]
    assert by_text(places, texts, count, is_descending=is_descending).tolist() == expected
