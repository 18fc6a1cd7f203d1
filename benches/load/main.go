// A closed-loop load through etcd's own Go client or MinIO's. It prints the rate and the 99th percentile as JSON.
//
// Both libraries come from Debian's packages, so `benches/rounds.py` builds this program without a module.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"runtime/debug"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Time after which a request counts as failed.
const timeout = 2 * time.Minute

// Number of different values.
const offsets = 1 << 20

type options struct {
	endpoints   []string
	connections int
	inFlight    int
	keys        int
	valueBytes  int
}

// A store performs one request for a worker. A get fails unless the value has the expected size.
type store interface {
	put(ctx context.Context, worker int, key string, value []byte) error
	get(ctx context.Context, worker int, key string) error
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func keyName(number int) string {
	return fmt.Sprintf("key-%08d", number)
}

// drive runs the workers until `nextKey` reports the end, and returns the latencies of all requests.
func drive(target store, opts options, isGet bool, noise []byte, nextKey func(*rand.Rand) (int, bool)) []time.Duration {
	var all []time.Duration
	var lock sync.Mutex
	var workers sync.WaitGroup
	for worker := 0; worker < opts.inFlight; worker++ {
		workers.Add(1)
		go func(worker int) {
			defer workers.Done()
			rng := rand.New(rand.NewSource(time.Now().UnixNano() + int64(worker)))
			var latencies []time.Duration
			for key, goesOn := nextKey(rng); goesOn; key, goesOn = nextKey(rng) {
				start := time.Now()
				if isGet {
					check(target.get(context.Background(), worker, keyName(key)))
				} else {
					check(target.put(context.Background(), worker, keyName(key), noise[rng.Intn(offsets):][:opts.valueBytes]))
				}
				latencies = append(latencies, time.Since(start))
			}
			lock.Lock()
			defer lock.Unlock()
			all = append(all, latencies...)
		}(worker)
	}
	workers.Wait()
	return all
}

func main() {
	var opts options
	protocol := flag.String("protocol", "etcd", "etcd or s3")
	operation := flag.String("operation", "put", "put or get of random keys, or fill, which puts each key once")
	endpoints := flag.String("endpoints", "", "host:port, separated by commas")
	seconds := flag.Float64("seconds", 1, "time after which no request begins")
	flag.IntVar(&opts.connections, "connections", 1, "for etcd")
	flag.IntVar(&opts.inFlight, "in-flight", 1, "requests at a time")
	flag.IntVar(&opts.keys, "keys", 1000, "number of keys")
	flag.IntVar(&opts.valueBytes, "value-bytes", 256, "size of each value")
	flag.Parse()
	opts.endpoints = strings.Split(*endpoints, ",")
	// The client shares the processors with the servers, so it trades memory for time.
	debug.SetGCPercent(800)

	// One timer for the run costs less than a deadline for each request.
	length := time.Duration(*seconds * float64(time.Second))
	time.AfterFunc(length+timeout, func() { log.Fatal("a request got no answer") })
	connect, isKnown := map[string]func(options) store{"etcd": connectEtcd, "s3": connectS3}[*protocol]
	if !isKnown {
		log.Fatalf("unknown protocol %q", *protocol)
	}
	target := connect(opts)

	// Values are windows into random bytes, so that they differ and do not compress.
	noise := make([]byte, opts.valueBytes+offsets)
	rand.Read(noise)

	start := time.Now()
	nextKey := func(rng *rand.Rand) (int, bool) { return rng.Intn(opts.keys), time.Since(start) < length }
	if *operation == "fill" {
		var filled int64
		nextKey = func(*rand.Rand) (int, bool) {
			count := int(atomic.AddInt64(&filled, 1))
			return count - 1, count <= opts.keys
		}
	}
	latencies := drive(target, opts, *operation == "get", noise, nextKey)
	rate := float64(len(latencies)) / time.Since(start).Seconds()
	if len(latencies) == 0 {
		log.Fatal("no request began in time")
	}

	sort.Slice(latencies, func(a, b int) bool { return latencies[a] < latencies[b] })
	fmt.Printf("{\"rate\": %f, \"p99_ms\": %f}\n", rate, latencies[len(latencies)*99/100].Seconds()*1000)
}
