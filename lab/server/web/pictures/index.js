// The pictures, by the name that a system's specification gives.

import logs from "./logs.js";
import fs from "./fs.js";
import gfs from "./gfs.js";
import kv from "./kv.js";
import locks from "./locks.js";
import mapreduce from "./mapreduce.js";
import quorums from "./quorums.js";
import tasks from "./tasks.js";
import vm from "./vm.js";
import antiEntropy from "./anti-entropy.js";
import basicPaxos from "./basic-paxos.js";
import bully from "./bully.js";
import maximum from "./maximum.js";
import mongodb from "./mongodb.js";
import multicast from "./multicast.js";
import redis from "./redis.js";
import ring from "./ring.js";
import rumors from "./rumors.js";
import swim from "./swim.js";
import zookeeper from "./zookeeper.js";

/** @type {Record<string, import("../drawing.js").Picture>} */
export const PICTURES = {
  log: logs,
  fs,
  gfs,
  kv,
  locks,
  mapreduce,
  quorums,
  tasks,
  vm,
  "anti-entropy": antiEntropy,
  "basic-paxos": basicPaxos,
  bully,
  maximum,
  mongodb,
  multicast,
  redis,
  ring,
  rumors,
  swim,
  zookeeper,
};
