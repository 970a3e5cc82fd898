"""Sends and reads the lines of a driver. conftest.py describes them."""

from collections.abc import Iterable

from weir_harness import Program


def read(driver: Program, count: int) -> list[str]:
    return [driver.read() for _ in range(count)]


def send(driver: Program, lines: Iterable[str]) -> None:
    driver.write("\n".join(lines))


def finish(driver: Program) -> list[str]:
    """Ends the input, and returns the remaining lines before the last one. The driver must exit by itself."""
    assert driver.process.stdin
    driver.process.stdin.close()

    lines = []
    while not (line := driver.read()).startswith(("ended", "error")):
        lines.append(line)
    assert line == "ended"
    assert driver.process.wait(timeout=60) == 0
    return lines


def places(outcomes: list[str]) -> dict[str, tuple[int, int]]:
    """Returns the partition and the offset of each value, all of which must be stored."""
    assert [line for line in outcomes if not line.startswith("stored ")] == []
    found = {value: (int(partition), int(offset)) for _, value, partition, offset in map(str.split, outcomes)}
    assert len(found) == len(outcomes), "a future was completed twice"
    return found


def keyed(numbers: Iterable[int], keys: int) -> list[str]:
    """Returns lines for a publisher, whose values are the numbers."""
    return [f"key-{number % keys} {number}" for number in numbers]


def assert_key_order(stored: dict[str, tuple[int, int]], keys: int) -> None:
    """Checks the places of the values of `keyed`."""
    last: dict[int, tuple[int, int]] = {}
    for number in sorted(map(int, stored)):
        partition, offset = stored[str(number)]
        earlier_partition, earlier_offset = last.get(number % keys, (partition, -1))
        assert partition == earlier_partition and offset > earlier_offset, f"{number} is out of order"
        last[number % keys] = (partition, offset)
