package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

type s3 struct {
	clients    []*minio.Client
	bucket     string
	valueBytes int
}

// connectS3 creates a bucket for objects of this size. The keys come from the usual two variables of the environment.
func connectS3(opts options) store {
	target := s3{bucket: fmt.Sprintf("size-%d", opts.valueBytes), valueBytes: opts.valueBytes}
	for _, endpoint := range opts.endpoints {
		client, err := minio.New(endpoint, &minio.Options{
			Creds:     credentials.NewStaticV4(os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY"), ""),
			Region:    "us-east-1",
			Transport: &http.Transport{MaxIdleConnsPerHost: opts.inFlight, DisableCompression: true},
		})
		check(err)
		target.clients = append(target.clients, client)
	}

	exists, err := target.clients[0].BucketExists(context.Background(), target.bucket)
	check(err)
	if !exists {
		check(target.clients[0].MakeBucket(context.Background(), target.bucket, minio.MakeBucketOptions{}))
	}
	return target
}

// put sends one request with an unsigned payload, which costs the client least. The client repeats a request after an
// internal error, as SeaweedFS returns while it adds volumes. That time counts towards the latency.
func (target s3) put(ctx context.Context, worker int, key string, value []byte) error {
	how := minio.PutObjectOptions{DisableMultipart: true, DisableContentSha256: true}
	client := target.clients[worker%len(target.clients)]
	_, err := client.PutObject(ctx, target.bucket, key, bytes.NewReader(value), int64(len(value)), how)
	return err
}

func (target s3) get(ctx context.Context, worker int, key string) error {
	client := target.clients[worker%len(target.clients)]
	object, err := client.GetObject(ctx, target.bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer object.Close()
	size, err := io.Copy(io.Discard, object)
	if err == nil && size != int64(target.valueBytes) {
		return fmt.Errorf("%s has %d bytes", key, size)
	}
	return err
}
