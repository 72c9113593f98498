package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"time"

	"github.com/felixlog/felix/client"
)

// Each user may make limit requests per window.
const (
	limit  = 3
	window = time.Minute
)

func main() {
	ctx := context.Background()
	c, err := client.Connect(ctx, client.Config{
		Addrs: []string{"127.0.0.1:5000"}, CAFile: "data/dev/ca.pem", Token: client.TokenFile("data/dev/token"),
	})
	if err == nil {
		err = errors.Join(run(ctx, c.Cache("limits")), c.Close())
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, cache *client.Cache) error {
	for range limit + 2 {
		ok, err := allow(ctx, cache, "anna", time.Now())
		if err != nil {
			return err
		}
		log.Println("allowed:", ok)
	}
	return nil
}

// allow counts a request and reports whether it is within the user's limit. It uses a value instead of a counter,
// because counters never expire.
func allow(ctx context.Context, cache *client.Cache, user string, now time.Time) (bool, error) {
	key := fmt.Sprintf("%s/%d", user, now.Truncate(window).Unix())
	for {
		used := 0
		value, version, err := cache.GetVersioned(ctx, key)
		if err == nil {
			used, err = strconv.Atoi(string(value))
		}
		if err != nil && !errors.Is(err, client.ErrCacheMiss) || used >= limit {
			return false, err
		}
		applied, _, err := cache.PutIf(ctx, key, []byte(strconv.Itoa(used+1)), 2*window, version)
		if applied || err != nil {
			return applied, err
		}
	}
}
