package servertest_test

import (
	"archive/zip"
	"errors"
	"fmt"
	"net/http"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

// testdata/c0167e0.zip is the data directory of a node of commit c0167e0 that was killed. It has a metadata snapshot,
// later metadata entries, and a log of each kind. Never regenerate it.
func TestDataOfTheOldestSupportedBuildOpens(t *testing.T) {
	archive, err := zip.OpenReader("testdata/c0167e0.zip")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := errors.Join(os.CopyFS(dir, archive), archive.Close()); err != nil {
		t.Fatal(err)
	}
	s := servertest.Start(t, servertest.WithDataDir(dir))
	checkOldNativeData(t, s)
	checkOldKafkaData(t, s)
	for _, feature := range []string{"metadata_v3", "dense_offsets"} {
		s.CallAPI(http.MethodPost, "/v1/fleet/features/"+feature+"/finalize", struct{}{})
	}
	s.Restart()
	checkOldNativeData(t, s)
	checkOldKafkaData(t, s)
}

func checkOldNativeData(t *testing.T, s *servertest.Server) {
	t.Helper()
	ctx := t.Context()
	c, err := client.Connect(ctx, s.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	page, err := c.Read(ctx, client.Stream{Name: "orders"}, 0, client.ReadOptions{})
	var values []string
	for _, r := range page.Records {
		values = append(values, string(r.Value))
	}
	if got, want := fmt.Sprint(values), "[first committed]"; err != nil || got != want {
		t.Errorf("got records %s, %v; want %s without the aborted one", got, err, want)
	}
	if value, err := c.Cache("sessions").Get(ctx, "anna"); err != nil || string(value) != "online" {
		t.Errorf("got cache entry %q, %v; want online", value, err)
	}
	if sum, err := c.Cache("sessions").Counter(ctx, "visits"); err != nil || sum != 3 {
		t.Errorf("got counter %d, %v; want 3", sum, err)
	}
	if info, err := c.Queue(client.Stream{Name: "jobs"}, "workers").Describe(ctx, 0); err != nil || info.Position != 1 {
		t.Errorf("got queue %+v, %v; want position 1", info, err)
	}
}

func checkOldKafkaData(t *testing.T, s *servertest.Server) {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(s.Addrs().Kafka))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	offsets, err := kadm.NewClient(c).FetchOffsets(t.Context(), "billing")
	if o, _ := offsets.Lookup("orders", 0); err != nil || o.At != 1 {
		t.Errorf("got committed offset %d, %v; want 1", o.At, err)
	}
	txns, err := kadm.NewClient(c).DescribeTransactions(t.Context(), "payer")
	if state := txns["payer"].State; err != nil || state != "CompleteCommit" {
		t.Errorf("got transaction state %q, %v; want CompleteCommit", state, err)
	}
}
