"""The files of observations are complete, and the comparison with them fails when it must."""

import observations
from observations import DIFFERENCES, RABBITMQ, case_of, complaints, read


def test_the_recorded_cases_are_those_of_the_probe():
    assert set(map(case_of, read(RABBITMQ))) == set(observations.cases())


def test_each_difference_has_an_observation_and_a_reason():
    assert read(DIFFERENCES).keys() <= read(RABBITMQ).keys()
    heading, *paragraphs = DIFFERENCES.read_text().strip().split("\n\n")
    assert all(line.startswith("#") for line in heading.splitlines())
    assert [paragraph for paragraph in paragraphs if not paragraph.startswith("# ")] == []


def test_only_a_listed_difference_is_accepted_and_only_while_it_occurs():
    case = observations.cases()[0]
    same = {key: text for key, text in read(RABBITMQ).items() if case_of(key) == case}
    key = next(iter(same))
    other = same | {key: "another text"}
    assert not complaints(case, same, {})
    assert not complaints(case, other, {key: "another …"})
    assert complaints(case, other, {})
    assert complaints(case, other, {key: "another"})
    assert complaints(case, same, {key: "…"})
    assert complaints(case, {}, {})
