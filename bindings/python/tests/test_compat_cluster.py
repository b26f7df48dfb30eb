"""The layers read a URL with several members of a cluster. tests/compat uses such URLs on a real cluster."""

import pytest

from libredlock.compat.redlock.nodes import Nodes


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("rediss://app:a,b@one:1,two:2?socket_timeout=1", "rediss://app:a%2Cb@one:1,two:2/0"),
        ("redis://one:1?addr=two:2&addr=three", "redis://one:1,two:2,three:6379/0"),
        ("redis://one,[::1]:2/0?addr=[::2]:3", "redis://one:6379,[::1]:2,[::2]:3/0"),
    ],
)
def test_every_member_is_kept(given: str, expected: str) -> None:
    assert Nodes([{"url": given}]).urls == [expected]


def test_other_details_apply_to_all_members() -> None:
    assert Nodes([{"url": "redis://one:1,two:2", "password": "secret"}]).urls == ["redis://:secret@one:1,two:2/0"]


@pytest.mark.parametrize("end", [",?db=0", ",two:x?db=0", "?addr=two:x", "?addr=two/0", "?addr=:secret@two"])
def test_a_malformed_member_is_refused(end: str) -> None:
    with pytest.raises(ValueError, match="in a URL") as refused:
        Nodes([{"url": f"redis://:secret@one:1{end}"}])
    assert "secret" not in str(refused.value)
