"""`ringhold http` can be used from its OpenAPI document alone."""

import contextlib
import importlib
import json
import subprocess
import sys
import time

import httpx
import jsonschema
import openapi_spec_validator


@contextlib.contextmanager
def serving(cluster, binary):
    """Runs `ringhold http`, and yields a client for it with its document."""
    command = [binary, "http", "--json", "--listen", "127.0.0.1:0", "--deadline", "60s"]
    command += ["--address", cluster.address, "--data-dir", cluster.data_dir]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            url = json.loads(server.stdout.readline())["url"]
            with httpx.Client(base_url=url, timeout=120, trust_env=False) as http:
                give_up = time.monotonic() + 120
                while (answer := http.get("/openapi.json")).status_code == 503 and time.monotonic() < give_up:
                    time.sleep(0.1)
                document = answer.raise_for_status().json()
                openapi_spec_validator.validate(document)
                yield http, document
        finally:
            server.terminate()


def generate(document, name, folder, monkeypatch):
    """Generates a client package, and returns a function that imports its modules."""
    (folder / "openapi.json").write_text(json.dumps(document))
    (folder / "config.json").write_text('{"post_hooks": []}')
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--meta", "none", "--output-path", name]
    subprocess.run([*command, "--path", "openapi.json", "--config", "config.json"], cwd=folder, check=True)
    monkeypatch.syspath_prepend(folder)
    return lambda module: importlib.import_module(f"{name}.{module}")


def test_a_generated_client_asks_tells_and_reads(cluster, tmp_path, monkeypatch):
    with serving(cluster, cluster.binary) as (http, document):
        module = generate(document, "bank", tmp_path, monkeypatch)
        models = module("models")
        client = module("client").Client(str(http.base_url), httpx_args={"trust_env": False})

        def call(operation, *key, **parameters):
            return module(f"api.account.{operation}_account").sync(*key, client=client, **parameters)

        deposit = models.AccountMessageDeposit(models.AccountMessageDepositFields(cents=370_500))
        assert call("ask", "http/é", body=deposit).balance.cents == 370_500
        assert call("tell", "http/é", body=deposit).sent.key == "http/é"
        assert call("ask", "http/é", body=models.AccountMessageWithoutFields.READ).balance.cents == 741_000
        withdraw = models.AccountMessageWithdraw(models.AccountMessageWithdrawFields(cents=741_001))
        assert call("ask", "http/é", body=withdraw).refused.short_by == 1

        assert call("inspect", "http/é").state.balance == 741_000
        assert call("count", where="balance = 741000").count == 1
        rows = call("table", where="balance = 741000", format_=models.TableFormat.JSON)
        assert [row.field_name for row in rows] == ["http/é"]
        assert call("ask", "much too long", body=deposit).error.kind == models.ErrorKind.INVALID
        assert "account" in [each.name for each in module("api.cluster.list_types").sync(client=client)]


MESSAGES = [
    {"SetUnsigned": {"a": 255, "b": 0, "c": 1, "d": 2**64 - 1}},
    {"SetSigned": {"e": -128, "f": 0, "g": 1, "h": -(2**63)}},
    {"SetFloats": {"single": "NaN", "double": 0.1}},
    {"SetText": {"text": "größe"}},
    {"SetOptions": {"number": None, "label": "x"}},
    {"SetArrays": {"values": [1, 2, 3, 4], "grid": [[1, 2, 3], [4, 5, 6]]}},
    {"SetPair": {"pair": [1, "-inf"]}},
    {"SetLine": {"line": {"from": {"x": 1, "y": 2}, "to": {"x": 3, "y": 4.5}}}},
    {"SetEnums": {"colour": "Blue", "shape": {"Circle": {"radius": 1}}}},
    {"SetOutcome": {"outcome": {"Err": -1}}},
    {"SetFriend": {"friend": None}},
    {"SetFriend": {"friend": {"type": "sampler", "key": "bob"}}},
    {"Push": {"value": 7}},
    {"Count": {"word": "seven"}},
]

WRONG_MESSAGES = [
    "SetFlag",
    {"SetFlag": {}},
    {"SetFlag": {"flag": True, "more": 1}},
    {"SetUnsigned": {"a": 256, "b": 0, "c": 0, "d": 0}},
    {"SetFloats": {"single": "nan", "double": 0}},
    {"SetText": {"text": "x" * 17}},
    {"SetPair": {"pair": [1]}},
    {"SetEnums": {"colour": "Pink", "shape": "Empty"}},
]


def test_the_schemas_describe_what_the_server_takes_and_sends(custom, cluster, tmp_path, monkeypatch):
    # The shipped binary does not have these types: it learns them from the node.
    with serving(custom, cluster.binary) as (http, document):
        models = generate(document, "samples", tmp_path, monkeypatch)("models")

        def fits(name, value):
            schema = {"$ref": f"#/components/schemas/{name}", "components": document["components"]}
            return jsonschema.Draft202012Validator(schema).is_valid(value)

        for message in MESSAGES:
            reply = http.post("/actors/sampler/http/ask", json=message).raise_for_status().json()
            assert fits("sampler.Message", message) and fits("sampler.Reply", reply), (message, reply)
            assert getattr(models, f"SamplerMessage{next(iter(message))}").from_dict(message).to_dict() == message
        for message in WRONG_MESSAGES:
            answer = http.post("/actors/sampler/http/ask", json=message)
            assert answer.status_code == 400 and fits("Error", answer.json()), message
            assert not fits("sampler.Message", message), message

        actor = http.get("/actors/sampler/http").json()
        assert fits("sampler.Actor", actor)
        row = http.get("/tables/sampler", params={"where": "_name = 'http'"}).json()
        assert fits("sampler.Row", row) and list(row) == list(
            document["components"]["schemas"]["sampler.Row"]["properties"]
        )
        assert fits("ActorType", http.get("/actors/sampler").json())
