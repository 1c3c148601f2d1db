"""Starts what the tests of the lake need: a region with example agents, Spark, SeaweedFS and a REST catalog."""

import json
import os
import re
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime
from importlib.resources import files
from pathlib import Path
from typing import Any

import duckdb
import pytest
from pyspark.sql import SparkSession

GUIDE = (Path(__file__).parents[2] / "docs/cluster/lake.md").read_text()
JARS = sorted(Path(os.environ["BIZRA_JARS"]).glob("*.jar"))
PATIENCE_SECONDS = 600  # only ends a test that hangs

Rows = list[tuple[Any, ...]]


def statements(heading: str, engine: str) -> list[str]:
    """Returns the guide's SQL for an engine under a heading."""
    section = GUIDE.split(f"# {heading}\n")[1].split("\n#")[0]
    blocks = re.findall(rf"```sql(?: {engine})?\n(.*?)```", section, re.DOTALL)
    assert blocks, f"the guide has no SQL for {engine} under {heading!r}"
    return "".join(blocks).split(";\n")[:-1]


class Engine:
    """Runs the guide's SQL. Each key of names is replaced by its value first."""

    def __init__(self, name: str, sql: Callable[[str], Rows], names: dict[str, str]) -> None:
        self.name, self.run, self.names = name, sql, names

    def sql(self, statement: str) -> Rows:
        for old, new in self.names.items():
            statement = statement.replace(old, new)
        return self.run(statement)

    def guide(self, heading: str) -> Rows:
        return [self.sql(statement) for statement in statements(heading, self.name)][-1]


def naive(value: Any) -> Any:
    """Removes the time zone from a time, as Spark does."""
    return value.replace(tzinfo=None) if isinstance(value, datetime) else value


def duck(names: dict[str, str], heading: str = "Example queries") -> Engine:
    """Returns DuckDB with the view that the guide creates under a heading."""
    db = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ("avro", "httpfs", "iceberg"):
        db.load_extension(str(files(f"duckdb_extension_{name}") / f"extensions/v{duckdb.__version__}/{name}.duckdb_extension"))
    db.execute("SET TimeZone = 'UTC'")
    engine = Engine("duckdb", lambda statement: [tuple(map(naive, row)) for row in db.execute(statement).fetchall()], names)
    engine.guide(heading)
    return engine


@pytest.fixture(scope="session")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Engine]]:
    """Yields a function that points the view of the one Spark session at a lake."""
    settings = dict(re.findall(r"--conf ([^=]+)=(\S+)", GUIDE))
    runtime = next(jar for jar in JARS if "spark-runtime" in jar.name)
    assert runtime.stem in GUIDE.replace("2.13:", "2.13-"), "the guide and pom.xml name different runtimes"
    class_path = ":".join(str(jar) for jar in JARS if jar == runtime or "hadoop-client" in jar.name)
    java_options = "-XX:TieredStopAtLevel=1 --sun-misc-unsafe-memory-access=allow"  # Arrow needs Unsafe
    os.environ.update(SPARK_LOCAL_IP="127.0.0.1", TZ="UTC")
    time.tzset()
    session = SparkSession.builder.master("local[2]").config(map={
        "spark.driver.extraClassPath": class_path, "spark.sql.extensions": settings.pop("spark.sql.extensions"),
        "spark.driver.extraJavaOptions": java_options, "spark.ui.enabled": "false",
        "spark.sql.shuffle.partitions": "2", "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("spark")),
    }).getOrCreate()  # fmt: skip

    def use(lake: str) -> Engine:
        catalog = "c" + lake.encode().hex()  # Spark reads the settings of a catalog only once
        own = {"spark.sql.catalog.lake.cache-enabled": "false"}
        if lake.startswith("http"):
            own |= {"spark.sql.catalog.lake.type": "rest", "spark.sql.catalog.lake.uri": lake}
        for key, value in (settings | own).items():
            session.conf.set(key.replace(".lake", "." + catalog), value.replace("$PWD/lake", lake))
        engine = Engine("spark", lambda sql: [tuple(row) for row in session.sql(sql).collect()], {" lake.": f" {catalog}."})
        engine.guide("Example queries")
        return engine

    yield use
    session.stop()


def eventually(what: str, done: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not done():
        assert time.monotonic() < deadline, f"gave up waiting until {what}"
        time.sleep(0.5)


def free_ports(n: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(n)]


@contextmanager
def server(folder: Path, command: list[str], url: str) -> Iterator[None]:
    """Runs a program, and waits until a request succeeds."""
    with (folder / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log, cwd=folder) as process:

        def answers() -> bool:
            assert process.poll() is None, f"{command[0]} has ended:\n{(folder / 'log').read_text()}"
            try:
                urllib.request.urlopen(url, timeout=PATIENCE_SECONDS).close()
            except OSError:
                return False
            return True

        try:
            eventually(f"{url} answers", answers)
            yield
        finally:
            process.kill()


@dataclass
class Region:
    url: str
    document: Path

    def lake(self, *arguments: str, code: int = 0) -> str:
        """Runs bizra-lake, and returns what it prints."""
        command = ["bizra-lake", *arguments, "--node", self.url, "--federation", str(self.document)]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_SECONDS)
        assert done.returncode == code, f"{' '.join(command)} exited with {done.returncode}, want {code}:\n{done.stdout}"
        return done.stdout

    def get(self, path: str) -> Any:
        with urllib.request.urlopen(self.url + path, timeout=PATIENCE_SECONDS) as answer:
            return json.load(answer)


@pytest.fixture(scope="session")
def region(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Region]:
    """Yields a region in which each example agent has ended a session. The agents go on working."""
    folder, (port,) = tmp_path_factory.mktemp("dev"), free_ports(1)
    region = Region(f"http://127.0.0.1:{port}", folder / "dev/federation.json")
    command = f"bizra dev --traffic --regions 1 --voters 1 --data-dir dev --http 127.0.0.1:{port}".split()
    with server(folder, command, region.url + "/checkpoint"):

        def worked() -> bool:
            region.lake("export", str(folder / "lake"))
            again = "SELECT agent FROM entries GROUP BY agent HAVING count(DISTINCT session) > 1"
            return len(duck({"'lake/": f"'{folder}/lake/"}).sql(again)) == 5

        eventually("the example agents have begun their second sessions", worked)
        yield region


@pytest.fixture(scope="session")
def s3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yields the host and port of SeaweedFS, which has the bucket "audit". The server and its clients share the guide's keys."""
    folder, ports = tmp_path_factory.mktemp("s3"), free_ports(8)
    names = [f"-{part}.port{grpc}" for grpc in ("", ".grpc") for part in ("s3", "filer", "master", "volume")]
    command = ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.port.iceberg=0", "-volume.max=100"]
    command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", *map("{}={}".format, names, ports, strict=True)]
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(AWS_ACCESS_KEY_ID="KEY", AWS_SECRET_ACCESS_KEY="PASSWORD", AWS_REGION="eu-west-1")
    with server(folder, command, f"http://127.0.0.1:{ports[0]}/status"):
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{ports[1]}/buckets/audit/", method="POST")).close()
        yield f"127.0.0.1:{ports[0]}"


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[str]:
    """Yields the address of a REST catalog."""
    (port,) = free_ports(1)
    jars = [str(jar) for jar in JARS if "spark-runtime" not in jar.name] + [str(files("pyspark") / "jars/*")]
    command = ["java", "-cp", ":".join(jars), str(Path(__file__).with_name("Catalog.java")), str(port), str(tmp_path)]
    with server(tmp_path, command, f"http://127.0.0.1:{port}/v1/config"):
        yield f"http://127.0.0.1:{port}"
