package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
)

const backupRetryDelay = 250 * time.Millisecond

// backupSource implements backup.Source over the control API. It retries through failovers and token renewals.
type backupSource struct {
	app       *cli.App
	retry     time.Duration
	connected atomic.Bool // a request has succeeded, so the address and the credentials are right

	mu   sync.Mutex
	idle []*cli.ControlClient
}

// Metadata implements backup.Source.
func (s *backupSource) Metadata(ctx context.Context) ([]byte, error) {
	return s.get(ctx, "/v1/backup/metadata")
}

// Read implements backup.Source.
func (s *backupSource) Read(ctx context.Context, id backup.LogID, from, limit ids.Offset) ([]byte, error) {
	return s.get(ctx, fmt.Sprintf("/v1/backup/logs/%s?from=%d&limit=%d", id, from, limit))
}

// Probe implements backup.Prober.
func (s *backupSource) Probe(ctx context.Context, probes []backup.Probe) ([]byte, error) {
	logs := make([]string, len(probes))
	for i, p := range probes {
		logs[i] = p.String()
	}
	return s.get(ctx, "/v1/backup/probes?logs="+strings.Join(logs, ","))
}

// Cut implements backup.Source.
func (s *backupSource) Cut(ctx context.Context) ([]byte, error) {
	return s.get(ctx, "/v1/backup/cut")
}

func (s *backupSource) get(ctx context.Context, path string) ([]byte, error) {
	deadline := time.Now().Add(s.retry)
	for attempt := 0; ; attempt++ {
		body, err := s.getOnce(ctx, path)
		if err == nil {
			s.connected.Store(true)
			return body, nil
		}
		retriable := s.connected.Load()
		if e, ok := errors.AsType[*cli.APIError](err); ok && e.Status == http.StatusServiceUnavailable {
			retriable, err = true, cli.UnreachableErrorf("%w: see felixctl cluster status", e)
		} else if ok {
			retriable = retriable && e.Status == http.StatusUnauthorized
		}
		if !retriable || time.Now().After(deadline) || ctx.Err() != nil {
			return nil, err
		}
		if attempt == 1 {
			s.app.Infof("retrying for up to %s: %v", s.retry, err)
		}
		_ = await.Sleep(ctx, backupRetryDelay)
	}
}

// getOnce sends one request. It discards a client that fails, because a new one reloads the token and tries all
// addresses.
func (s *backupSource) getOnce(ctx context.Context, path string) ([]byte, error) {
	c, err := s.acquire()
	if err != nil {
		return nil, err
	}
	body := cli.RawResponse{MaxBytes: backup.MaxObjectBytes}
	if err := c.Do(ctx, http.MethodGet, path, nil, &body); err != nil {
		c.Close()
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = append(s.idle, c)
	return body.Data, nil
}

func (s *backupSource) acquire() (*cli.ControlClient, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.idle) == 0 {
		return s.app.NewControlClient()
	}
	// Use the most recent connection, because TCP returns to slow start on one that has been idle (RFC 5681).
	last := len(s.idle) - 1
	c := s.idle[last]
	s.idle = s.idle[:last]
	return c, nil
}

func (s *backupSource) close() {
	for _, c := range s.idle {
		c.Close()
	}
}
