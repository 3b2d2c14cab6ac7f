"""Messages, replies and events that exceed 3,036 bytes, and so travel packed."""

import json
import random
import subprocess
from datetime import timedelta
from typing import Annotated

import pytest
from waiting import until

import ringhold

CAPACITY = 100_000
Text = Annotated[str, CAPACITY]
Numbers = Annotated[list[int], ringhold.AtMost(5_000)]
LENGTHS = [0, 1, 3_036, 3_037, 65_536, CAPACITY, 7]
NOTE = """
Text = Annotated[str, {}]
class Note(ringhold.Actor):
    text: Annotated[str, 8_000]
    writing: ringhold.Timer
    def write(self, text: Text) -> None:
        self.text = text
    def read(self) -> Text:
        return self.text
    def write_after(self, delay: timedelta, text: Text) -> None:
        self.after(delay, self.writing).write(text)
    def pending(self) -> bool:
        return self.writing.is_set()
"""


@ringhold.record
class Published:
    text: Text
    length: int


class Page(ringhold.Actor):
    text: Text

    def swap(self, text: Text) -> Text:
        before = self.text
        self.text = text
        return before

    def echo(self, numbers: Numbers) -> Numbers:
        return numbers

    def publish(self, text: Text) -> None:
        self.emit(Published(text, len(text)))


@pytest.fixture(scope="module")
def node():
    with ringhold.start(actors=Page, timeout=120) as started:
        yield started


def text_of(length):
    """Returns irregular text that takes `length` bytes in UTF-8."""
    digits = random.Random(length).randbytes(length).hex()[:length]
    return digits if length < 2 else digits[2:] + "é"


def test_an_ask_carries_every_byte(node):
    page, before = node.actors(Page)[1], ""
    for text in map(text_of, LENGTHS):
        assert page.swap(text) == before
        before = text
    numbers = [(-n) ** 5 for n in range(5_000)]
    assert page.echo(numbers) == numbers


def test_a_batch_has_rows_of_any_length(node):
    pages, keys, texts = node.actors(Page), range(100, 100 + len(LENGTHS)), [text_of(length) for length in LENGTHS]
    pages.tell_many(keys, Page.swap, text=texts)
    assert list(pages.ask_many(keys, Page.swap, text=texts[::-1])) == texts
    assert list(pages.ask_many(keys, Page.swap, text="")) == texts[::-1]
    lists = [list(range(-length, 0)) for length in (5_000, 0, 380, 1)]
    assert list(pages.ask_many(keys[:4], Page.echo, numbers=lists)) == lists


def test_an_argument_beyond_its_capacity_is_not_sent(node):
    page = node.actors(Page)[2]
    page.swap("kept")
    with pytest.raises(ringhold.MessageError, match="found 100001 bytes"):
        page.swap(text_of(CAPACITY + 1))
    with pytest.raises(ringhold.MessageError, match="up to 5000 items"):
        page.echo([0] * 5_001)
    assert page.text == "kept"


def test_a_consumer_gets_long_events(node):
    texts, received = [text_of(length) for length in LENGTHS], []
    with node.events(Page, consumer="readers", timeout=120) as events:
        node.actors(Page).tell_many(3, Page.publish, text=texts)
        for batch in events:
            received += [event.value for event in batch]
            batch.ack()
            if len(received) >= len(texts):
                break
    assert received == [Published(text, len(text)) for text in texts]


def test_the_command_line_sends_and_prints_long_text(node):
    page, before, after = node.actors(Page)[4], text_of(CAPACITY - 1), text_of(CAPACITY)
    page.swap(before)
    command = [node.binary, "actor", "ask", "page", "4", "-", "--json", "--deadline", "120s"]
    command += ["--address", node.address, "--data-dir", node.data_dir]
    message = json.dumps({"Swap": {"text": after}}).encode()
    done = subprocess.run(command, input=message, stdout=subprocess.PIPE, check=True)
    assert json.loads(done.stdout) == {"Text": {"value": before}}
    assert page.text == after


@pytest.mark.parametrize(("before", "after"), [(2_000, 8_000), (8_000, 2_000)])
def test_a_deploy_across_the_threshold_keeps_timers_and_clients(load, before, after):
    old, new, text = load(NOTE.format(before)).Note, load(NOTE.format(after)).Note, text_of(2_000)
    with (
        ringhold.start(actors=old, timeout=120) as cluster,
        ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=120) as client,
    ):
        old_notes = client.actors(old)
        # On a slow machine the timer can fire before the switch, which must give the same text.
        old_notes[1].write_after(timedelta(seconds=3), text)
        notes = cluster.deploy(new)
        until(lambda: not notes[1].pending())
        assert notes[1].read() == old_notes[1].read() == text

        old_notes[2].write(text[::-1])
        assert notes[2].read() == old_notes[2].read() == text[::-1]

        # Text that only one version has room for is refused, and never truncated.
        longest = text_of(8_000)
        if after > before:
            notes[3].write(longest)
            assert notes[3].read() == longest
            with pytest.raises(ringhold.Error) as refused:
                old_notes[3].read()
            assert refused.value.code == "no_reply"
        else:
            with pytest.raises(ringhold.Error) as refused:
                old_notes[2].write(longest)
            assert refused.value.code == "malformed"
            assert notes[2].read() == text[::-1]
        assert cluster.admin.dead_letters()["matching"] == 0
