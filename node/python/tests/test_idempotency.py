"""Asks and tells with idempotency keys."""

import asyncio
import uuid

import pytest

import ringhold


def test_a_repeat_has_no_effect_and_gets_the_first_reply(cluster):
    accounts = cluster.actors("account")
    account, key = accounts["once"], uuid.uuid4()
    assert account.idempotent(key).ask("Deposit", cents=500).cents == 500
    for _ in range(2):
        account.idempotent("told").tell("Deposit", cents=1)
    assert accounts.within(30)["once"].idempotent(str(key)).ask("Deposit", cents=500).cents == 500
    with pytest.raises(ringhold.Error, match="already used for another message") as raised:
        account.idempotent(key).tell("Deposit", cents=500)
    assert (raised.value.code, raised.value.retry_safe) == ("idempotency_key_reused", False)
    assert account.ask("Deposit", cents=1).cents == 502, "the actor itself has no key"


def test_a_wrong_key_is_refused(cluster):
    account = cluster.actors("account")["once"]
    for key in "", "k" * 256, "a\nb":
        with pytest.raises(ringhold.MessageError, match="invalid idempotency key"):
            account.idempotent(key)
    for key in None, 17, b"k":
        with pytest.raises(TypeError, match="idempotency key"):
            account.idempotent(key)


def test_tasks_repeat_a_message_at_the_same_time(cluster):
    async def main():
        async with await ringhold.aio.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as connected:
            counter = (await connected.actors("counter"))["once"]
            await asyncio.gather(*(counter.idempotent("a").tell("Add", amount=1) for _ in range(20)))
            return await asyncio.gather(*(counter.idempotent("b").ask("Add", amount=10) for _ in range(20)))

    assert [reply.count for reply in asyncio.run(main())] == [11] * 20
