"""The classes of everyday Python run in a ring kernel too."""

import everyday
import everyday_library
import everyday_objects
import everyday_records
import pytest
from test_same_results import compare_everyday

import ringhold

# Together they would exceed the size of a source file.
GROUPS = {
    "collections": [everyday.Collections, everyday_records.Records],
    "text": [everyday.Words],
    "library": everyday_library.ACTORS,
    "objects": everyday_objects.ACTORS,
}


class Echo(ringhold.Actor):
    """It has no state but its key."""

    key: str

    def repeat(self, words: list[str]) -> list[str]:
        return sorted([self.key, *words])


@pytest.mark.parametrize("group", GROUPS)
def test_the_emulated_device_agrees_with_cpython(group):
    config = {"devices": [{"kind": "emulated", "fallback": "none"}]}
    with ringhold.start(actors=[*GROUPS[group], Echo], config=config, timeout=500) as cluster:
        assert [each["backend"] for each in cluster.backends()] == ["emulated"]
        for cls in GROUPS[group]:
            compare_everyday(cls, cluster.actors(cls))
        assert [cluster.actors(Echo)[key].repeat(["b"]) for key in "aca"] == [["a", "b"], ["b", "c"], ["a", "b"]]
