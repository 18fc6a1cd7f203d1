#!/usr/bin/env python3
"""Real clients of HDFS against WebHDFS: the tests of PyPI's hdfs, and Spark.

    pip install hdfs==2.7.3 pytest pyspark==3.5.6
    pip download --no-deps --no-binary hdfs hdfs==2.7.3 && tar xf hdfs-2.7.3.tar.gz
    tests/fs/clients.py hdfs-2.7.3
"""

import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "benches/fs"))
from local import cluster, file_system

# The tests need this module, which their package leaves out.
UTIL = '''
import os
from hdfs import InsecureClient

def save_config(config, path=None):
    with open(path or config.path, "w") as file:
        config.write(file)

class _IntegrationTest:
    @classmethod
    def setup_class(cls):
        cls.client = InsecureClient(os.environ["WEBHDFS"], user="tester", root="/user/tester/suite")

    def setup_method(self):
        self.client.delete("", recursive=True)
        self.client.makedirs("")

    teardown_method = setup_method

    def _read(self, path, encoding=None):
        with self.client.read(path, encoding=encoding) as reader:
            return reader.read()

    def _write(self, path, data, encoding=None):
        self.client.write(path, data, encoding=encoding)

    def _exists(self, path):
        return self.client.status(path, strict=False) is not None
'''


def hdfs(address, source, folder):
    tests = shutil.copytree(source / "test", folder / "test")
    (tests / "__init__.py").touch()
    (tests / "util.py").write_text(UTIL)
    (tests / "dat").mkdir()
    (tests / "dat/client_template.py").write_text("import hdfs\nclass $class_name(hdfs.Client):\n    one = 1\n")
    files = [f"test/test_{name}.py" for name in ("client", "main", "config", "util")]
    environment = os.environ | {"WEBHDFS": f"http://{address}"}
    return subprocess.run([sys.executable, "-m", "pytest", "-qrfs", "--tb=short", *files], cwd=folder, env=environment).returncode


def spark(address):
    from pyspark.sql import SparkSession

    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    builder = SparkSession.builder.master("local[2]").config("spark.ui.enabled", "false")
    session = builder.config("spark.hadoop.dfs.blocksize", 1 << 20).getOrCreate()
    url, rows = f"webhdfs://{address}/spark", 500_000
    table = session.range(rows).selectExpr("id", "concat('100% a+b ', id % 2) as kind")
    table.selectExpr("string(id)").write.text(f"{url}/text")
    for _ in range(2):
        table.write.mode("overwrite").partitionBy("kind").parquet(f"{url}/parquet")
    assert session.read.text(f"{url}/text").selectExpr("sum(bigint(value))").first()[0] == sum(range(rows))
    odd = session.read.parquet(f"{url}/parquet").where("kind = '100% a+b 1'")
    assert odd.selectExpr("sum(id)").first()[0] == sum(range(1, rows, 2))
    print(f"Spark {session.version} wrote {rows} rows as text and as parquet, and read them back")
    session.stop()


if len(sys.argv) != 2:
    raise SystemExit(__doc__)
with tempfile.TemporaryDirectory() as scratch, file_system(cluster.synod(), pathlib.Path(scratch) / "synod") as (http, _):
    failed = hdfs(http, pathlib.Path(sys.argv[1]), pathlib.Path(scratch))
    spark(http)
sys.exit(failed)
