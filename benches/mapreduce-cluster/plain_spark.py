"""A streaming job as it is usually written for Spark: textFile, pipe, sort, pipe.

    spark-submit plain_spark.py INPUT OUTPUT MAP REDUCE REDUCES

Prints the seconds that the job took without the start of the driver.
"""

import sys
import time

from pyspark import SparkContext

source, output, mapper, reducer, reduces = sys.argv[1:]
with SparkContext() as spark:
    began = time.monotonic()
    mapped = spark.textFile(source).pipe(mapper, checkCode=True)
    pairs = mapped.keyBy(lambda line: line.partition("\t")[0])
    # PySpark's annotations do not accept `str` as a sortable key.
    by_key = pairs.repartitionAndSortWithinPartitions(int(reduces))  # type: ignore[call-overload]
    by_key.values().pipe(reducer, checkCode=True).saveAsTextFile(output)
    print(time.monotonic() - began)
