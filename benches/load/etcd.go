package main

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/clientv3"
)

type etcd struct {
	clients    []*clientv3.Client
	valueBytes int
}

// connectEtcd spreads the connections over the endpoints, and opens each with a request.
func connectEtcd(opts options) store {
	target := etcd{valueBytes: opts.valueBytes}
	for number := 0; number < opts.connections; number++ {
		endpoint := opts.endpoints[number%len(opts.endpoints)]
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
		check(err)
		_, err = client.Get(context.Background(), keyName(0))
		check(err)
		target.clients = append(target.clients, client)
	}
	return target
}

func (target etcd) put(ctx context.Context, worker int, key string, value []byte) error {
	_, err := target.clients[worker%len(target.clients)].Put(ctx, key, string(value))
	return err
}

// get is linearizable, which is the client's default.
func (target etcd) get(ctx context.Context, worker int, key string) error {
	response, err := target.clients[worker%len(target.clients)].Get(ctx, key)
	if err == nil && (len(response.Kvs) != 1 || len(response.Kvs[0].Value) != target.valueBytes) {
		return fmt.Errorf("%s is missing, or has the wrong size", key)
	}
	return err
}
