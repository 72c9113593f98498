package main

import (
	"flag"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/felixlog/felix/compat/bench/internal/report"
)

// serveFake imitates `felix serve` with a persistent kfake cluster.
func serveFake(args []string) error {
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	dir, listen := fs.String("data-dir", "", ""), fs.String("kafka-listen", "", "")
	ready := fs.String("ready-file", "", "")
	fs.String("metrics-listen", "", "")
	fs.String("native-listen", "", "")
	fs.String("api-listen", "", "")
	if err := fs.Parse(args); err != nil {
		return err
	}
	_, text, err := net.SplitHostPort(*listen)
	if err != nil {
		return err
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return err
	}
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(port), kfake.DataDir(*dir))
	if err != nil {
		return err
	}
	defer c.Close()
	if err := os.WriteFile(*ready, []byte(`{"metrics": ""}`), 0o600); err != nil {
		return err
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	<-stop
	return nil
}

// runOnFake runs the scenarios that match pattern with serveFake in place of Felix.
func runOnFake(t *testing.T, pattern string) []*report.Scenario {
	t.Helper()
	b := testBench(t, pattern, "felix")
	b.in.FelixBinary, b.in.TLS = b.in.Self, ""
	if err := runSelected(t, b); err != nil {
		t.Fatal(err)
	}
	return b.scenarios
}

// mayBeZero lists the CPU columns, which can be zero in a short run because of their 10 ms resolution.
var mayBeZero = []string{
	"other cores", "server µs/commit", "client µs/commit", "server ms/group", "client ms/group",
	"CPU s", "CPU after kill s",
}

// wantColumns checks that a scenario has one trial with positive values in its columns.
func wantColumns(t *testing.T, s *report.Scenario) {
	t.Helper()
	if len(s.Notes) != 0 || len(s.Trials["felix"]) != 1 {
		t.Fatalf("%s: notes %v, trials %v", s.Name, s.Notes, s.Trials)
	}
	for _, column := range s.Columns {
		if f := s.Trials["felix"][0]; f[column] <= 0 && !slices.Contains(mayBeZero, column) {
			t.Errorf("%s: %s is %v", s.Name, column, f[column])
		}
	}
}

func TestConsumerGroupsFillsAllColumns(t *testing.T) {
	scenarios := runOnFake(t, "groups")
	if len(scenarios) != 3 {
		t.Fatalf("%d scenarios, want 3", len(scenarios))
	}
	for _, s := range scenarios {
		wantColumns(t, s)
		if len(s.Checks) != 0 {
			t.Errorf("%s has checks without Kafka results: %v", s.Name, s.Checks)
		}
	}
}
