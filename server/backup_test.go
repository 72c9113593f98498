package server_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/backup"
	"github.com/felixlog/felix/internal/backup/objectstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/servertest"
)

// backupFixture is a standalone node with one cache entry, and its backup.
type backupFixture struct {
	t        *testing.T
	node     *servertest.Server
	location string
	chunk    string // path of an object that holds records
}

func (f *backupFixture) Metadata(context.Context) ([]byte, error) {
	return f.node.CallAPI(http.MethodGet, "/v1/backup/metadata", nil), nil
}

func (f *backupFixture) Read(_ context.Context, id backup.LogID, from ids.Offset) ([]byte, error) {
	return f.node.CallAPI(http.MethodGet, fmt.Sprintf("/v1/backup/logs/%s?from=%d", id, from), nil), nil
}

func (f *backupFixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *backupFixture) cache(node *servertest.Server) *client.Cache {
	c, err := client.Connect(f.t.Context(), node.ClientConfig())
	f.must(err)
	f.t.Cleanup(func() { _ = c.Close() })
	return c.Cache("c")
}

func newBackupFixture(t *testing.T) *backupFixture {
	f := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}
	f.node.CreateStream("empty", 2)
	f.node.CallAPI(http.MethodPost, "/v1/tenants/default/namespaces/default/caches", map[string]any{"cache": "c"})
	f.must(f.cache(f.node).Put(t.Context(), "key", []byte("value"), 0))
	f.backUp()
	return f
}

func (f *backupFixture) backUp() {
	store, err := objectstore.Open(f.location, nil)
	f.must(err)
	m, err := (&backup.Repository{Store: store}).Create(f.t.Context(), f, time.Now(), false)
	f.must(err)
	f.chunk = filepath.Join(f.location, m.Logs[0].Chunks[0].Name)
}

func (f *backupFixture) restore(dir string, status int, want string) {
	f.t.Helper()
	var out, errs strings.Builder
	got := server.Main(f.t.Context(), server.Process{
		Args: []string{"restore", f.location, "--data-dir", dir}, Out: &out, Err: &errs,
	})
	if text := out.String() + errs.String(); got != status || !strings.Contains(text, want) {
		f.t.Fatalf("got status %d and %q, want %d and %q", got, text, status, want)
	}
}

func TestRestoreRejectsBadInputAndCanBeRepeated(t *testing.T) {
	f, dir := newBackupFixture(t), filepath.Join(t.TempDir(), "data")
	intact, err := os.ReadFile(f.chunk)
	f.must(err)

	f.must(os.Remove(f.chunk))
	f.restore(dir, 1, "is incomplete")
	f.must(os.WriteFile(f.chunk, make([]byte, len(intact)), 0o600))
	f.restore(dir, 1, "is corrupt")
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("a rejected restore created the data directory: %v", err)
	}
	f.must(os.WriteFile(f.chunk, intact, 0o600))
	f.restore(dir, 0, "Restored 1 logs")

	// This is the directory of a restore that was killed before its last step.
	f.must(os.WriteFile(filepath.Join(dir, "RESTORING"), nil, 0o600))
	if _, err := server.Start(t.Context(), server.Options{DataDir: dir}); !strings.Contains(fmt.Sprint(err), "did not complete") {
		t.Fatalf("starting after an interrupted restore: %v", err)
	}
	f.restore(dir, 0, "Restored 1 logs")
	f.restore(dir, 1, "already holds data")

	restored := servertest.Start(t, servertest.WithDataDir(dir))
	if value, err := f.cache(restored).Get(t.Context(), "key"); err != nil || string(value) != "value" {
		t.Errorf("got %q, %v after the restore", value, err)
	}
}

// The restored coordinator must know the open transaction, so that the next producer aborts it.
func TestRestoreKeepsTransactions(t *testing.T) {
	f, dir := &backupFixture{t: t, node: servertest.Start(t), location: t.TempDir()}, filepath.Join(t.TempDir(), "data")
	f.node.CreateStream("orders", 1)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	begin := func(value string) (*kgo.Client, int64) {
		c, err := kgo.NewClient(kgo.SeedBrokers(f.node.Addrs().Kafka), kgo.TransactionalID("pay"),
			kgo.ConsumeTopics("orders"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		f.must(err)
		t.Cleanup(c.Close)
		f.must(c.BeginTransaction())
		r := &kgo.Record{Topic: "orders", Value: []byte(value)}
		f.must(c.ProduceSync(ctx, r).FirstErr())
		return c, r.ProducerID
	}
	c, before := begin("a")
	f.must(c.EndTransaction(ctx, kgo.TryCommit))
	begin("b")
	f.backUp()
	f.restore(dir, 0, "Restored 2 logs")

	f.node = servertest.Start(t, servertest.WithDataDir(dir))
	c, after := begin("c")
	f.must(c.EndTransaction(ctx, kgo.TryCommit))
	var got []byte
	for len(got) < 2 && ctx.Err() == nil {
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, r.Value...) })
	}
	if string(got) != "ac" || after != before {
		t.Errorf("read %q from producers %d and %d, want ac from one producer", got, before, after)
	}
}
