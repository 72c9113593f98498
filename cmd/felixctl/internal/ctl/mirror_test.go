package ctl

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

func TestEmptyFlagNeitherSelectsEverythingNorSwitchesTLSOff(t *testing.T) {
	s, source := newServer(t), newServer(t)
	run, create := runner(t, s.configFlag()), "mirror create m --from "+source.Addrs().Kafka
	emptyFile := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(emptyFile, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, flag := range []string{
		"--topics=", "--groups=", "--exclude-topics=", "--exclude-groups=",
		"--source-ca-file=", "--source-cert-file=", "--source-key-file=", "--source-ca-file=" + emptyFile,
	} {
		run(cli.ExitUsage, create+" "+flag, "is empty")
		run(cli.ExitUsage, "mirror set m "+flag, "is empty")
	}
	runner(t, s.brokersFlag())(cli.ExitUsage, "topic list --ca-file=", "is empty")

	run(cli.ExitOK, create+" --topics a --exclude-topics b --exclude-groups c --rate 1MB")
	run(cli.ExitUsage, "mirror set m --reset from")
	run(cli.ExitOK, "mirror set m --reset topics,exclude-topics,rate")
	m := decode[apitypes.Mirror](t, run(cli.ExitOK, "mirror describe m -o json"))
	if m.Include[0] != ".*" || len(m.Exclude) != 0 || m.BytesPerSecond != 0 || len(m.ExcludeGroups) != 1 {
		t.Errorf("got %+v", m)
	}
}

func TestTopicViewsMarkAReadOnlyCopy(t *testing.T) {
	s, source := newServer(t), newServer(t)
	source.CreateStream("orders", 1)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "mirror create old --topics orders,missing --from "+source.Addrs().Kafka, `"missing" matches`)
	testutil.Eventually(t, "the copy exists", func() bool {
		return strings.Contains(run(cli.ExitOK, "topic list").out, "orders")
	})
	views := []string{"topic list", "topic describe orders"}
	for _, run := range []func(int, string, ...string) runResult{run, runner(t, s.brokersFlag())} {
		for _, view := range views {
			run(cli.ExitOK, view, "read-only (mirror old)")
			run(cli.ExitOK, view+" -o json", `"read_only"`, `"old"`)
		}
	}
	run(cli.ExitOK, "mirror failover old --yes")
	for _, view := range views {
		if out := run(cli.ExitOK, view).out; strings.Contains(out, "read-only") {
			t.Errorf("a stopped topic is marked:\n%s", out)
		}
	}
}

func TestNoSchedulesReachesTheStopAndItsCheck(t *testing.T) {
	for _, action := range []string{"promote", "failover"} {
		var requests atomic.Int32
		flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
			var req apitypes.MirrorFailoverRequest
			if json.NewDecoder(r.Body).Decode(&req) == nil && req.NoSchedules {
				requests.Add(1)
			}
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, "{}")
		})
		runner(t, flags...)(cli.ExitOK, "mirror "+action+" old --topics orders --no-schedules")
		if requests.Load() != 2 {
			t.Errorf("%s: %d requests have no_schedules, want the dry run and the stop", action, requests.Load())
		}
	}
}

func TestPromoteChecksFirstAndCanBeInterrupted(t *testing.T) {
	testutil.Slow(t)
	s, source := newServer(t), newServer(t)
	source.CreateStream("orders", 1)
	source.CreateStream("taken", 1)
	s.CreateStream("taken", 1)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "mirror create old --from "+source.Addrs().Kafka)
	run(cli.ExitRejected, "mirror promote old", "nothing was changed", "--skip-topics taken")
	run(cli.ExitOK, "mirror promote old --dry-run --skip-topics taken", "1 topic would become writable")
	run(cli.ExitOK, "mirror failover old --dry-run", "topic taken is not being copied")
	state := func() string {
		return decode[apitypes.Mirror](t, run(cli.ExitOK, "mirror describe old -o json")).Topics[0].State
	}

	ctx, interrupt := context.WithCancel(t.Context())
	var errs strings.Builder
	status := make(chan int)
	go func() {
		args := []string{"mirror", "promote", "old", "--topics", "orders", s.configFlag()}
		status <- Main(ctx, cli.Process{Args: args, In: strings.NewReader(""), Out: io.Discard, Err: &errs})
	}()
	testutil.Eventually(t, "the promotion has begun", func() bool { return state() == apitypes.MirrorPromoting })
	interrupt()
	if got := <-status; got == cli.ExitOK || !strings.Contains(errs.String(), "was canceled") || state() != apitypes.Mirroring {
		t.Errorf("got status %d and state %s: %s", got, state(), errs.String())
	}
}

func TestPromoteIncludesATopicThatWasJustDeletedToBeCopiedAgain(t *testing.T) {
	testutil.Slow(t)
	s, source := newServer(t), newServer(t)
	source.CreateStream("orders", 1)
	source.CreateStream("again", 1)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "mirror create old --from "+source.Addrs().Kafka)
	run(cli.ExitOK, "mirror promote old --skip-topics again")
	run(cli.ExitOK, "mirror promote old --skip-topics again")
	run(cli.ExitOK, "topic delete again --yes")
	run(cli.ExitOK, "mirror promote old", "again")
	m := decode[apitypes.Mirror](t, run(cli.ExitOK, "mirror describe old -o json"))
	if len(m.Topics) != 2 || m.Topics[0].State != apitypes.MirrorStopped || m.Topics[1].State != apitypes.MirrorStopped {
		t.Errorf("got %+v, want both topics promoted", m.Topics)
	}
}

func TestPromoteWithNoTopicLeftWaitsForANewReadingUnlessItCancelsAPromotion(t *testing.T) {
	const skip = "--skip-topics x"
	running := &apitypes.MirrorPromotion{}
	for name, c := range map[string]struct {
		flags     string
		promotion *apitypes.MirrorPromotion
		left      []string // the topics that the request would promote
		blocked   bool     // by the old reading
		wantWait  bool
	}{
		"all_topics":                  {wantWait: true},
		"named_topics":                {flags: "--topics x"},
		"skipped_topics":              {flags: skip, wantWait: true},
		"cancels":                     {flags: skip, promotion: running},
		"would_be_refused":            {flags: skip, promotion: running, blocked: true, wantWait: true},
		"promoting_topic_was_deleted": {promotion: running, wantWait: true},
		"dry_run_with_a_topic_left": {
			flags: skip + " --dry-run", promotion: running, left: []string{"y"}, wantWait: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			var checks atomic.Int32
			flags := fakeAPI(t, func(w http.ResponseWriter, r *http.Request) {
				var body any = apitypes.Mirror{Promotion: c.promotion}
				if r.URL.Query().Has("dry_run") {
					check := apitypes.MirrorCheck{Topics: c.left, ReadAgeMillis: new(int64(0))}
					if checks.Add(1) == 1 {
						*check.ReadAgeMillis, check.Findings = 60_000, []apitypes.MirrorFinding{{Blocks: c.blocked}}
					}
					body = check
				}
				w.Header().Set("Content-Type", "application/json")
				_ = json.NewEncoder(w).Encode(body)
			})
			runner(t, flags...)(cli.ExitOK, "mirror promote old "+c.flags)
			if waited := checks.Load() > 1; waited != c.wantWait {
				t.Errorf("waited for a new reading: %t, want %t", waited, c.wantWait)
			}
		})
	}
}

func TestRemovingAMirrorListsWhatIsLeftOnTheSource(t *testing.T) {
	testutil.Slow(t)
	s, source := newServer(t), newServer(t)
	source.CreateStream("orders", 1)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "mirror create old --from "+source.Addrs().Kafka)
	run(cli.ExitOK, "mirror promote old")
	forgotten, err := kgo.NewClient(kgo.SeedBrokers(source.Addrs().Kafka),
		kgo.ConsumerGroup("packers"), kgo.ConsumeTopics("orders"))
	testutil.Must(t, err)
	defer forgotten.Close()
	testutil.Must(t, forgotten.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
	source.CreateStream("audit", 1)
	testutil.Eventually(t, "the source has been read", func() bool {
		m := decode[apitypes.Mirror](t, run(cli.ExitOK, "mirror describe old -o json"))
		return m.Topics[0].Error != "" && len(m.Offsets.OnSource) > 0 && strings.Contains(fmt.Sprint(m.Skipped), "audit")
	})
	source.Stop()
	run(cli.ExitOK, "mirror rm old --yes", "topic orders: it was written", "topic audit", `"packers" still runs`)
}
