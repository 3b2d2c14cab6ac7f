"""A failed row of `ask_many` cannot pass for a result."""

import asyncio
import contextlib
import functools
import itertools
import pickle

import numpy as np
import pytest

import ringhold

_first_keys = itertools.count(0, 100)


class Purse(ringhold.Actor):
    balance: int

    def deposit(self, cents: int) -> int:
        if cents <= 0:
            raise ValueError("cannot deposit that")
        self.balance += cents
        return self.balance

    def report(self, errors: int = 4) -> int:
        return 100 // errors

    def label(self, errors: str) -> str:
        return errors


@pytest.fixture(scope="module")
def purses():
    with ringhold.start(actors=[Purse], timeout=60) as cluster:
        yield cluster


@pytest.fixture(params=itertools.product(["blocking", "asyncio"], [Purse, "purse"]), ids=str)
def ask_many(request, purses):
    """`ask_many` of each kind of handle, as a blocking function."""
    style, actor_type = request.param
    if style == "blocking":
        yield purses.actors(actor_type).ask_many
        return
    with asyncio.Runner() as loop:
        cluster = loop.run(ringhold.aio.connect(purses.address, data_dir=purses.data_dir, timeout=60))
        actors = loop.run(cluster.actors(actor_type))
        yield lambda *arguments, **fields: loop.run(actors.ask_many(*arguments, **fields))
        loop.run(cluster.close())


@pytest.fixture
def keys():
    return np.arange(4) + next(_first_keys)


def values(replies):
    return replies.array("Int")["value"].tolist()


@pytest.mark.parametrize("options", [{}, {"errors": "raise"}])
def test_a_failed_row_raises_with_all_replies(ask_many, keys, options):
    with pytest.raises(ringhold.Fault, match=r"^2 of 4 rows failed, first row 1: .*cannot deposit that") as raised:
        ask_many(keys, "Deposit", cents=[5, 0, 7, 0], **options)
    assert "`error.replies`" in str(raised.value) and 'errors="keep"' in str(raised.value)
    for error in raised.value, pickle.loads(pickle.dumps(raised.value)):
        assert (type(error), str(error)) == (ringhold.Fault, str(raised.value))
        assert (error.row, error.retry_safe, error.cause) == (1, False, "ValueError: cannot deposit that")
        assert (values(error.replies), list(error.replies.errors)) == ([5, 0, 7, 0], [1, 3])
        first = error.replies.errors[1]
        assert (error.code, error.source_line) == (first.code, first.source_line) and first.source_line
        assert (first.replies, first.row) == (None, None) and "rows failed" not in str(first)


def test_the_error_can_be_pickled_although_its_class_was_redefined(purses, keys, monkeypatch):
    with pytest.raises(ringhold.Fault) as raised:
        purses.actors(Purse).ask_many(keys, Purse.deposit, cents=[5, 0, 7, 0])
    assert pickle.loads(pickle.dumps(raised.value)).replies[0] == 5
    monkeypatch.setitem(globals(), "Purse", object())
    replies = pickle.loads(pickle.dumps(raised.value)).replies
    assert (values(replies), list(replies.errors)) == ([5, 0, 7, 0], [1, 3])


def test_errors_can_be_kept(ask_many, keys):
    replies = ask_many(keys, "Deposit", {"cents": [5, 0, 7, 0]}, errors="keep")
    assert (values(replies), list(replies.errors)) == ([5, 0, 7, 0], [1, 3])


@pytest.mark.parametrize("option", ["ignore", None, np.arange(4)], ids=str)
def test_another_option_is_refused_before_anything_is_sent(ask_many, keys, option):
    with pytest.raises(ValueError, match='give "raise" or "keep"'):
        ask_many(keys, "Deposit", cents=5, errors=option)
    assert values(ask_many(keys, "Deposit", cents=1)) == [1] * 4


def test_a_field_named_errors_keeps_the_keyword(ask_many, keys):
    assert values(ask_many(keys, "Report", errors=[1, 2, 4, 5])) == [100, 50, 25, 20]
    assert values(ask_many(keys, "Report", {"errors": [1, 2, 4, 5]})) == [100, 50, 25, 20]
    assert [getattr(reply, "value", reply) for reply in ask_many(keys, "Label", errors="keep")] == ["keep"] * 4
    with pytest.raises(ringhold.Fault, match="1 of 4 rows failed, first row 2") as raised:
        ask_many(keys, "Report", errors=[1, 2, 0, 5])
    assert values(raised.value.replies) == [100, 50, 0, 20] and "keep" not in str(raised.value)


def test_a_parameter_named_errors_keeps_its_default(purses, keys):
    assert list(purses.actors(Purse).ask_many(keys, Purse.report)) == [25] * 4


@contextlib.contextmanager
def failing(errors):
    """Makes `ask_many` find these errors, which a node cannot be made to report for chosen rows."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ringhold.Replies, "errors", errors)
        with pytest.raises(ringhold.Error) as raised:
            yield raised


def overloaded(retry_safe):
    error = ringhold.Overloaded("the device is full")
    error.retry_safe = retry_safe
    return error


@pytest.mark.parametrize(
    ("rows", "expected"), [([True] * 4, True), ([True] * 3, False), ([True, True, True, False], False)]
)
def test_a_batch_is_safe_to_retry_only_if_every_row_is(purses, keys, rows, expected):
    errors = dict(enumerate(map(overloaded, rows)))
    with failing(errors) as raised:
        purses.actors(Purse).ask_many(keys, Purse.deposit, cents=1)
    assert (type(raised.value), raised.value.retry_safe) == (ringhold.Overloaded, expected)
    assert errors[0].retry_safe


def test_a_message_error_of_a_row_does_not_claim_that_nothing_was_sent(purses):
    deposit = functools.partial(purses.actors(Purse).ask_many, cents=[1, 1])
    refused = ringhold.MessageError("the message is too large")
    for arguments in [
        (iter([9_001, 9_002]), "deposit"),
        (9_002, "deposit"),
        (ringhold.column("id"), "deposit", {"id": np.array([9_001, 9_002])}),
    ]:
        with failing({1: refused}) as raised:
            deposit(*arguments)
        error = raised.value
        assert (type(error), error.row, error.failed_actor) == (ringhold.MessageError, 1, "purse 9002")
    assert (refused.failed_actor, refused.row) == (None, None)

    refused.failed_actor = "shop 7"
    with failing({1: refused}) as raised:
        deposit(9_002, "deposit")
    assert raised.value.failed_actor == "shop 7"
