package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/felixlog/felix/client"
)

func main() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err == nil {
		cache := c.Cache("sessions")
		err = errors.Join(session(ctx, cache), report(ctx, cache), limit(ctx, cache), c.Close())
	}
	if err != nil {
		log.Fatal(err)
	}
}

func session(ctx context.Context, cache *client.Cache) error {
	const key, idle = "{anna}:session", 30 * time.Minute
	// At login, store the session and count it.
	_, err := cache.Transact(ctx, client.OpPut(key, []byte("cart=3"), idle), client.OpAdd("{anna}:logins", 1, 0))
	if err != nil {
		return err
	}
	// For each request, read the session and extend it.
	res, err := cache.Transact(ctx, client.OpExpire(key, idle), client.OpGet(key))
	if err == nil && res.Entries[1].Exists {
		log.Printf("session %s expires in %v", res.Entries[1].Value, res.Entries[1].TTL)
	}
	return err
}

func report(ctx context.Context, cache *client.Cache) error {
	lock, err := cache.Lock(ctx, "lock:report", client.LockOptions{Owner: "worker-1"})
	if err != nil {
		return err
	}
	// Do the work with lock.Context(), which ends if the lock is lost.
	log.Println("writing the report with fencing token", lock.Token())
	return lock.Unlock(ctx)
}

func limit(ctx context.Context, cache *client.Cache) error {
	limiter := cache.RateLimiter(3, time.Minute)
	for range 4 {
		d, err := limiter.Allow(ctx, "rate:anna")
		if err != nil {
			return err
		}
		log.Printf("allowed: %t, %d left for %v", d.Allowed, d.Remaining, d.ResetAfter)
	}
	return nil
}
