"""Comparison of a run on weir with the same run on Pulsar."""

from .known import KNOWN, Change


def compare(run, reference):
    """Returns descriptions of the unexpected differences, and the names of the known ones that occurred."""
    if reference.error:
        return [f"failed directly on Pulsar {reference.error}"], set()
    failures, known = [run.error] if run.error else [], set()
    for step, observed in run.observations.items():
        found, expected = observed.numbers, reference.observations[step].numbers
        unexpected = {"extra": [], "missing": []}
        for number in sorted({*found, *expected}):
            if surplus := found.count(number) - expected.count(number):
                change = Change(step, number, surplus, number in observed.acknowledged)
                if name := next((name for name, rule in KNOWN.items() if rule(run, change)), None):
                    known.add(name)
                else:
                    unexpected["extra" if surplus > 0 else "missing"] += [number] * abs(surplus)
        failures += [f"{step}: {kind} {numbers}" for kind, numbers in unexpected.items() if numbers]
        if observed.is_ordered and by_key(run, found, expected) != by_key(run, expected, found):
            failures.append(f"{step}: the order is {found}, but {expected} on Pulsar")
    return failures, known


def by_key(run, numbers, others):
    """Returns the first deliveries of the messages that both runs have, grouped by key."""
    common = [number for number in dict.fromkeys(numbers) if number in others]
    return sorted(common, key=lambda number: run.entries[number].key)


def describe(run):
    """Lists the entries of a run, with rejected messages in parentheses."""
    entries = {entry.numbers[0]: entry for entry in run.entries}.values()
    return " | ".join(" ".join(str(n) if n in entry.accepted else f"({n})" for n in entry.numbers) for entry in entries)
