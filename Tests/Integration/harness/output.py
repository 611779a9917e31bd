"""Checks on the text that programs print."""

import re


def quiet(result):
    """Returns a result after checking that its standard error is empty."""
    __tracebackhide__ = True
    assert result.stderr == "", result
    return result


def has_line(text, pattern):
    return re.search(pattern, text, re.MULTILINE) is not None


def reported_gaps(salvage):
    """The ranges that `walinspect salvage` reports as missing. An unknown last index is None."""
    lines = re.findall(r"^walinspect: missing: (.*)", salvage.stderr, re.MULTILINE)
    return [
        (int(first), None if is_open else int(last or first))
        for is_open, first, last in re.findall(r"(from )?(\d+)(?:-(\d+))?", " ".join(lines))
    ]
