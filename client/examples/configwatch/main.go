package main

import (
	"context"
	"errors"
	"log"
	"maps"

	"github.com/felixlog/felix/client"
)

func main() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err == nil {
		err = errors.Join(watch(ctx, c.Cache("settings"), func(s map[string]string) { log.Println(s) }), c.Close())
	}
	if err != nil {
		log.Fatal(err)
	}
}

// watch calls apply with the current settings, and again after each change.
func watch(ctx context.Context, cache *client.Cache, apply func(map[string]string)) error {
	settings, shards, ready := map[string]string{}, map[string]uint32{}, false
	for e, err := range cache.Watch(ctx, "shop/", client.WatchOptions{Prefix: true, Current: true}) {
		if err != nil {
			return err
		}
		switch e.Kind {
		case client.CachePut:
			settings[e.Key], shards[e.Key] = string(e.Value), e.Shard
		case client.CacheDelete:
			delete(settings, e.Key)
			delete(shards, e.Key)
		case client.CacheReset:
			maps.DeleteFunc(settings, func(key, _ string) bool { return shards[key] == e.Shard })
		case client.CacheReady:
			ready = true
		case client.CacheProgress: // only with WatchOptions.Progress
		}
		if ready {
			apply(settings)
		}
	}
	return nil
}
