package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// profileTime returns the duration of a CPU profile, which ends before a trial of the usual length does.
func (b *bench) profileTime() time.Duration {
	return max(b.window-time.Second, time.Second).Truncate(time.Second)
}

// startProfile starts fetching a CPU profile if ctx has a profileKey. The returned function waits for it.
func (b *bench) startProfile(ctx context.Context, metrics string) func() error {
	path, ok := ctx.Value(profileKey{}).(string)
	if !ok || metrics == "" {
		return func() error { return nil }
	}
	var wg sync.WaitGroup
	var err error
	wg.Go(func() { err = fetchProfile(ctx, metrics, path, b.profileTime()) })
	return func() error {
		wg.Wait()
		return err
	}
}

func fetchProfile(ctx context.Context, metrics, path string, d time.Duration) error {
	url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%.0f", metrics, d.Seconds())
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, resp.Body)
	return errors.Join(err, f.Close())
}
