"""The classes of everyday Python run in a ring kernel too."""

import everyday
import everyday_objects
import everyday_records
import pytest
from test_same_results import compare_everyday

import ringhold

# Together they would exceed the size of a source file.
GROUPS = {"collections": [everyday.Collections], "objects": everyday_objects.ACTORS, "records": everyday_records.ACTORS}


@pytest.mark.parametrize("group", GROUPS)
def test_the_emulated_device_agrees_with_cpython(group):
    config = {"devices": [{"kind": "emulated", "fallback": "none"}]}
    with ringhold.start(actors=GROUPS[group], config=config, timeout=500) as cluster:
        assert [each["backend"] for each in cluster.backends()] == ["emulated"]
        for cls in GROUPS[group]:
            compare_everyday(cls, cluster.actors(cls))
