#!/usr/bin/env python3
"""Hadoop's own client against WebHDFS: `hadoop fs`, and Spark Structured Streaming.

    pip install pyspark==4.0.1     # or 3.5.6; both need Java 17
    tests/fs/hadoop.py

The commands are those of Hadoop's unmodified `FsShell`, from pyspark's jars. They share one JVM.
"""

import json
import os
import pathlib
import random
import sys
import tempfile
import urllib.request
from collections import Counter
from typing import Any

BENCHES = pathlib.Path(__file__).resolve().parents[2] / "benches"
sys.path += [str(BENCHES), str(BENCHES / "fs")]
import cluster
from local import file_system

BLOCK_BYTES = 1 << 20
DATA = random.Random(1).randbytes(4 * BLOCK_BYTES + 1_000)


def expect(what: str, got: object, wanted: object) -> None:
    if got != wanted:
        raise SystemExit(f"{what}: got {got!r:.300}, expected {wanted!r:.300}")


class Shell:
    """`hadoop fs` with the cluster as its default file system."""

    def __init__(self, session: Any, address: str, folder: pathlib.Path) -> None:
        self.gateway = session.sparkContext._gateway
        self.java, self.hadoop = self.gateway.jvm.java, self.gateway.jvm.org.apache.hadoop
        self.address, self.folder, self.commands = address, folder, 0
        self.settings = self.hadoop.conf.Configuration()
        self.settings.set("fs.defaultFS", f"webhdfs://{address}")
        self.settings.set("dfs.blocksize", str(BLOCK_BYTES))
        self.version: str = self.hadoop.util.VersionInfo.getVersion()

    def __call__(self, line: str, code: int = 0) -> str:
        """Runs a command, in which `@` is the local folder. Returns its output and its errors."""
        words = line.replace("@", str(self.folder)).split()
        arguments = self.gateway.new_array(self.java.lang.String, len(words))
        for place, word in enumerate(words):
            arguments[place] = word
        system, captured = self.java.lang.System, self.java.io.ByteArrayOutputStream()
        out, err, stream = system.out, system.err, self.java.io.PrintStream(captured, True)
        system.setOut(stream)
        system.setErr(stream)
        try:
            ended = self.hadoop.util.ToolRunner.run(self.settings, self.hadoop.fs.FsShell(), arguments)
        finally:
            system.setOut(out)
            system.setErr(err)
        output: str = captured.toString("UTF-8")
        expect(f"the exit code of {line}, which printed {output!r}", ended, code)
        self.commands += 1
        return output

    def refused(self, line: str, reason: str) -> None:
        output = self(line, 1)
        expect(f"{line} gives the reason {reason!r} in {output!r}", reason in output, True)

    def put(self, path: str, data: bytes) -> None:
        (self.folder / "upload").write_bytes(data)
        self(f"-put -f @/upload {path}")

    def get(self, path: str) -> bytes:
        (self.folder / "download").unlink(missing_ok=True)
        self(f"-get {path} @/download")
        return (self.folder / "download").read_bytes()


def files(fs: Shell) -> None:
    fs("-mkdir -p /d/sub")
    fs("-chgrp -R staff /d")
    fs.put("/d/a", DATA)
    fs.refused("-put @/upload /d/a", "File exists")
    fs("-cp /d/a /d/b")
    fs("-mv /d/b /d/sub")
    expect("get", fs.get("/d/sub/b"), DATA)
    expect("the inherited group", fs("-stat %g /d/sub/b").strip(), "staff")
    expect("ls", fs("-ls -C -R /d").split(), ["/d/a", "/d/sub", "/d/sub/b"])
    expect("du", fs("-du -s /d").split(), [str(2 * len(DATA)), str(6 * len(DATA)), "/d"])
    counts, quotas = ["2", "2", str(2 * len(DATA)), "/d"], ["none", "inf", "none", "inf"]
    expect("count", fs("-count /d").split(), counts)
    expect("count -q", fs("-count -q /d").split(), quotas + counts)
    expect("count -u", fs("-count -u /d").split(), [*quotas, "/d"])
    size, used, available = map(int, fs("-df /").splitlines()[1].split()[1:4])
    if fs.version.startswith("3.3."):
        print(f"df: Hadoop {fs.version} does not ask the server, and prints the size {size}")
    else:
        expect("df's used bytes", used, 6 * len(DATA))
        expect("df's available bytes fit its size", 0 < available <= size - used < 1 << 60, True)
    fs.refused("-rm /d/sub", "Is a directory")
    fs("-rm /d/sub/b")
    fs("-rm -r /d/sub")
    fs("-test -e /d/sub", 1)


def lengths(fs: Shell) -> None:
    fs.put("/d/f", DATA)
    fs(f"-truncate -w {BLOCK_BYTES + 7} /d/f")
    # Hadoop's client refuses this itself, as a usage error.
    fs(f"-truncate {len(DATA)} /d/f", -1)
    (fs.folder / "more").write_bytes(b"more")
    fs("-appendToFile @/more /d/f")
    fs.put("/d/g", b"g")
    fs.put("/d/h", DATA)
    fs("-concat /d/f /d/g /d/h")
    expect("truncate, append and concat", fs.get("/d/f"), DATA[: BLOCK_BYTES + 7] + b"moreg" + DATA)
    expect("the files after concat", fs("-ls -C /d").split(), ["/d/a", "/d/f"])


def attributes(fs: Shell) -> None:
    fs("-setfattr -n user.text -v blue /d/a")
    fs("-setfattr -n user.binary -v 0x00ff /d/a")
    fs("-setfattr -n user.empty /d/a")
    expect("getfattr -n", fs("-getfattr -n user.text /d/a").splitlines()[1], 'user.text="blue"')
    fs("-setfattr -x user.text /d/a")
    fs.refused("-getfattr -n user.text /d/a", "not found")
    fs("-cp -px /d/a /d/copy")
    shown = sorted(fs("-getfattr -d -e hex /d/copy").splitlines()[1:])
    expect("getfattr -d", shown, ["user.binary=0x00ff", "user.empty"])


def checksum_by_hadoop(fs: Shell, data: bytes) -> list[str]:
    """The checksum of HDFS, from the classes with which its data nodes and its client compute it."""
    io, checksums = fs.hadoop.io, fs.hadoop.util.DataChecksum
    crc, digests = checksums.newDataChecksum(checksums.Type.CRC32C, 512), io.DataOutputBuffer()
    for start in range(0, len(data), BLOCK_BYTES):
        block = data[start : start + BLOCK_BYTES]
        sums = fs.java.nio.ByteBuffer.allocate(crc.getChecksumSize(len(block)))
        crc.calculateChunkedSums(fs.java.nio.ByteBuffer.wrap(block), sums)
        io.MD5Hash.digest(sums.array()).write(digests)
    crcs_per_block = BLOCK_BYTES // 512 if len(data) > BLOCK_BYTES else 0
    digest = io.MD5Hash.digest(digests.getData())
    if data:
        checksum = fs.hadoop.fs.MD5MD5CRC32CastagnoliFileChecksum(512, crcs_per_block, digest)
    else:
        checksum = fs.hadoop.fs.MD5MD5CRC32GzipFileChecksum(0, 0, digest)
    return [checksum.getAlgorithmName(), checksum.getBytes()[: checksum.getLength()].hex()]


def checksums(fs: Shell) -> None:
    for length in (0, 1, 512, 513, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES, len(DATA)):
        fs.put("/sum", DATA[:length])
        wanted = checksum_by_hadoop(fs, DATA[:length])
        expect(f"the checksum of {length} bytes", fs("-checksum /sum").split()[1:], wanted)


def snapshots(fs: Shell) -> None:
    fs("-mkdir -p /outer/kept")
    fs.put("/outer/kept/f", b"old")
    url = f"http://{fs.address}/webhdfs/v1/outer/kept?op=ALLOWSNAPSHOT"
    urllib.request.urlopen(urllib.request.Request(url, method="PUT")).close()
    fs("-createSnapshot /outer/kept s")
    fs("-rm /outer/kept/f")
    fs.refused("-rm -r /outer/kept/.snapshot/s", "read-only")
    fs.refused("-mv /outer/kept/.snapshot/s /moved", "read-only")
    fs.refused("-rm -r /outer", "has snapshots")
    expect("the snapshot", fs.get("/outer/kept/.snapshot/s/f"), b"old")
    fs("-deleteSnapshot /outer/kept s")
    fs("-rm -r /outer")


def second_writer(fs: Shell) -> None:
    stream = fs.hadoop.fs.FileSystem.get(fs.settings).create(fs.hadoop.fs.Path("/busy"))
    stream.write(DATA * 3)
    stream.flush()
    fs.refused("-appendToFile @/more /busy", "another client is writing")
    stream.close()
    expect("the first writer's file", fs.get("/busy"), DATA * 3)


def streaming(session: Any, fs: Shell) -> None:
    """Two queries, one with state, that are restarted from their checkpoints for each new input."""
    url, rows = f"webhdfs://{fs.address}/stream", list[tuple[int, str]]()
    fs("-mkdir -p /stream/in")
    for run in range(3):
        new = [(1_000 * run + number, ("München", "Oslo")[number % 3 == 0]) for number in range(1_000)]
        lines = [json.dumps({"id": number, "city": city}) for number, city in new]
        fs.put(f"/stream/in/{run}.json", "\n".join(lines).encode())
        rows += new
        source = session.readStream.schema("id long, city string").json(f"{url}/in")
        copy = source.writeStream.format("parquet").partitionBy("city").option("path", f"{url}/out")
        count = source.groupBy("city").count().writeStream.format("memory").outputMode("complete")
        for name, writer in (("copy", copy), ("counts", count.queryName("counts"))):
            query = writer.option("checkpointLocation", f"{url}/{name}").trigger(availableNow=True).start()
            query.awaitTermination()
            read = sum(progress["numInputRows"] for progress in query.recentProgress)
            expect(f"the rows that {name} read in run {run}", read, len(new))
        expect("the copy", sorted(map(tuple, session.read.parquet(f"{url}/out").collect())), rows)
        expect("the counts", dict(session.table("counts").collect()), Counter(city for _, city in rows))
    print(f"Spark {session.version} streamed {len(rows)} rows exactly once, with two restarts")


def main() -> None:
    if len(sys.argv) != 1:
        raise SystemExit(__doc__)
    from pyspark.sql import SparkSession

    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    builder = SparkSession.builder.master("local[2]").config("spark.ui.enabled", "false")
    with tempfile.TemporaryDirectory() as scratch:
        folder = pathlib.Path(scratch)
        with file_system(cluster.synod(), folder / "synod") as (address, _):
            builder = builder.config("spark.sql.warehouse.dir", str(folder / "warehouse"))
            session = builder.config("spark.sql.shuffle.partitions", 2).getOrCreate()
            fs = Shell(session, address, folder)
            for check in (files, lengths, attributes, checksums, snapshots, second_writer):
                check(fs)
            print(f"Hadoop {fs.version} ran {fs.commands} commands with the expected results")
            streaming(session, fs)
            session.stop()


if __name__ == "__main__":
    main()
