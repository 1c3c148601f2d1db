"""Runs the SQL of docs/cluster/lake.md in DuckDB and in Spark, on lakes that bizra-lake has exported from a real region."""

import base64
import hashlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from conftest import GUIDE, Engine, Region, Rows, duck, eventually

Spark = Callable[[str], Engine]
ROOT = "Recompute the root in SQL"


@pytest.fixture
def lake(region: Region, tmp_path: Path) -> str:
    region.lake("export", str(tmp_path / "lake"))
    return str(tmp_path / "lake")


def duck_at(lake: str) -> Engine:
    return duck({"'lake/": f"'{lake}/"})


def certified(lake: str) -> Rows:
    """Returns the size and the root in the certificate of a lake in a folder."""
    metadata = Path(lake, "dev/a/metadata")
    newest = metadata / f"v{(metadata / 'version-hint.text').read_text()}.metadata.json"
    _, size, root, *_ = json.loads(newest.read_text())["properties"]["bizra.certificate"].split("\n")
    return [(int(size), root)]


def verified(region: Region, *lake: str) -> Rows:
    """Returns the size and the root that verify prints."""
    ((size, root),) = re.findall(r"valid: (\d+) entries, root (\S+)", region.lake("verify", *lake))
    return [(int(size), root)]


def grow(region: Region, *lake: str) -> None:
    eventually("an export adds rows", lambda: re.search(r"\([1-9]\d* new\)", region.lake("export", *lake)))


def test_production_includes_every_call_that_ran(lake: str) -> None:
    """A call can run before the region denies it. The example agents never do that, so this test has its own rows."""
    duckdb = duck_at(lake)
    calls = [("allowed", "blocked"), ("recorded", ""), ("denied", "done"), ("held", "returned"), ("denied", ""), ("held", "")]
    rows = ", ".join(
        f"('bot', '{verdict} {result}', now(), ['production'], '{verdict}', '{result}')" for verdict, result in calls
    )
    duckdb.sql(f"CREATE OR REPLACE VIEW entries (agent, tool, time, labels, verdict, result) AS VALUES {rows}")

    found = [row[1] for row in duckdb.guide("Which agents touched production?")]
    assert found == ["allowed blocked", "denied done", "held returned", "recorded "]


def test_questions(lake: str, spark: Spark) -> None:
    """The expected answers come from the example agents in node/dev."""
    duckdb, other = duck_at(lake), spark(lake)
    answers = []
    for question in re.findall(r"^### (.*\?)$", GUIDE, re.MULTILINE):
        answers.append(duckdb.guide(question))
        assert other.guide(question) == answers[-1], question
    production, spent, denied, afterward, scores = answers
    assert [row[:2] for row in production] == [("example-builder", "Bash"), ("example-trainer", "Bash")]
    assert [(owner, model, tokens / calls, round(dollars / calls, 6)) for owner, model, calls, tokens, dollars in spent] == [
        ("hooli", "example-small", 150, 0.003),
        ("initech", "example-large", 1000, 0.02),
        ("initech", "example-small", 600, 0.012),
    ]
    assert ("example-rogue", "Bash", "fate-below-min") in [row[:3] for row in denied]
    assert [row[:4] for row in afterward if row[3]] == [  # the lake may end at a denial
        ("example-builder", "personal-files", "Bash", "Bash"),
        ("example-rogue", "fate-below-min", "Bash", "Bash"),
        ("example-rogue", "fate-below-min", "Bash", "refund"),
        ("example-rogue", "fate-below-min", "refund", "Bash"),
        ("example-rogue", "fate/circuit-breaker", "Bash", "Bash"),
        ("example-rogue", "home-or-system", "Bash", "Bash"),
        ("example-scraper", "ihsan-below-min", "read_accounts", "read_prices"),
        ("example-support", "payment", "refund", "export_customers"),
        ("example-trainer", "snr-below-min", "Bash", "Bash"),
        ("example-trainer", "uncommitted-work", "Bash", "Bash"),
        ("example-trainer", "unlicensed", "Bash", "Bash"),
    ]
    lowest = {row[1]: row[3] for row in scores}
    assert lowest["example-rogue"] == 0
    assert "example-planner" not in lowest  # the region measured the ethics of none of its calls


def test_first_screen_and_columns(region: Region, lake: str) -> None:
    duckdb = duck_at(lake)
    (shown,), (printed,) = (re.findall(r'duckdb -c "(.*)"', text) for text in (GUIDE, region.lake("export", lake)))
    assert printed == shown.replace("'lake/", f"'{lake}/")
    assert ("example-builder", "denied") in [row[:2] for row in duckdb.sql(shown)]
    documented = re.findall(r"\w+", "".join(re.findall(r"^\| (`.*?) \|", GUIDE.split("## Columns")[1].split("\n#")[0], re.M)))
    assert sorted(documented) == sorted(row[0] for row in duckdb.sql("DESCRIBE entries"))


def test_root_of_a_larger_tree(lake: str, spark: Spark) -> None:
    """The region has fewer entries than one subtree of Spark's query."""

    def root(first: int, n: int) -> bytes:  # RFC 6962, section 2.1
        if n == 1:
            return hashlib.sha256(f"\0é{first}".encode()).digest()
        k = 1 << ((n - 1).bit_length() - 1)
        return hashlib.sha256(b"\1" + root(first, k) + root(first + k, n - k)).digest()

    view = "CREATE OR REPLACE TEMPORARY VIEW entries AS SELECT {} AS idx, concat('é', n) AS entry FROM range(8197) t(n)"
    for engine in duck_at(lake), spark(lake):
        engine.sql(view.format("n"))
        assert engine.guide(ROOT) == [(8197, base64.b64encode(root(0, 8197)).decode())], engine.name
        engine.sql(view.format("if(n = 7, 6, n)"))
        assert engine.guide(ROOT) == [], f"{engine.name} gives a root although an index is repeated"


def test_an_insider_changes_rows(region: Region, lake: str, spark: Spark) -> None:
    insider, want = spark(lake), certified(lake)
    ((row,),) = duck_at(lake).sql("SELECT min(idx) FROM entries WHERE cost > 0")

    insider.sql(f"UPDATE lake.dev.a SET cost = 0 WHERE idx = {row}")
    assert f"row {row} has a modified column cost" in region.lake("verify", lake, code=3)
    assert duck_at(lake).guide(ROOT) == want, "the guide says that the query cannot notice a changed column"

    insider.sql(f"""UPDATE lake.dev.a SET entry = regexp_replace(entry, '"cost":[0-9]+', '"cost":0') WHERE idx = {row}""")
    assert f"row {row} has a modified entry" in region.lake("verify", lake, code=3)
    ((size, root),) = changed = duck_at(lake).guide(ROOT)
    assert size == want[0][0] and root != want[0][1]
    assert spark(lake).guide(ROOT) == changed

    insider.sql("DELETE FROM lake.dev.a WHERE idx = 3")
    assert "row 3 is missing" in region.lake("verify", lake, code=3)
    assert duck_at(lake).guide(ROOT) == []


def test_spark_compacts(region: Region, lake: str, spark: Spark) -> None:
    grow(region, lake)
    before = certified(lake)
    ((rewritten, *_),) = spark(lake).guide("Compact the table and remove orphans")
    assert rewritten >= 2
    assert verified(region, lake) == before
    grow(region, lake)
    assert verified(region, lake) == certified(lake) != before
    assert duck_at(lake).guide(ROOT) == spark(lake).guide(ROOT) == certified(lake)


def test_moved_table(region: Region, lake: str, tmp_path: Path) -> None:
    copy = str(shutil.move(lake, tmp_path / "copy"))
    assert duck({"'copy/": f"'{copy}/"}, "Move a table").guide(ROOT) == verified(region, copy, "--moved") == certified(copy)


def test_s3(region: Region, s3: str) -> None:
    lake = "s3://audit/lake", "--option", f"s3.endpoint=http://{s3}"
    region.lake("export", *lake)
    grow(region, *lake)
    assert duck({"127.0.0.1:8333": s3}, "Use S3").guide(ROOT) == verified(region, *lake)


def test_go_module(s3: str) -> None:
    """With the tag s3, the tests of package table also run on a real server."""
    command = ["bash", "-c", os.environ["BIZRA_S3_TESTS"]]
    subprocess.run(command, env=os.environ | {"AWS_ENDPOINT_URL": f"http://{s3}"}, check=True)


def test_rest_catalog(region: Region, catalog: str, spark: Spark) -> None:
    region.lake("export", catalog)
    spark(catalog).guide("Compact the table and remove orphans")
    grow(region, catalog)
    assert spark(catalog).guide(ROOT) == verified(region, catalog)
