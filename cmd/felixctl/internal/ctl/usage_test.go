package ctl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestUsageReleaseFreesAnAccountOnAllNodes(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	cluster, ctx := servertest.StartCluster(t, 3), t.Context()
	node := cluster.Nodes[0]
	await := func(status int, command string, want ...string) runResult {
		t.Helper()
		var last runResult
		testutil.EventuallyWithin(t, time.Minute, command, func() bool {
			got := runCtl(t, "", nil, append(strings.Split(command, ","), "--config="+node.FelixctlConfig())...)
			if got != last {
				t.Logf("%s: %s", command, got.out+got.err)
			}
			last = got
			text := strings.Join(strings.Fields(got.out+got.err), " ")
			missing := func(s string) bool { return !strings.Contains(text, s) }
			return got.status == status && !slices.ContainsFunc(want, missing)
		})
		return last
	}
	await(cli.ExitOK, "stream,create,jobs,--shards=3,--replication=1")
	await(cli.ExitOK, "queue,poll,jobs,workers")
	accounts := decode[[]apitypes.Account](t, await(cli.ExitOK, "usage,ls,--json"))
	i := slices.IndexFunc(accounts, func(a apitypes.Account) bool { return a.Resource == "queues" && a.User != "" })
	releaseUser := "usage,release,default," + accounts[i].User

	// The Kafka clients are anonymous.
	var open *kgo.Client
	for i := range 6 {
		open = newKafkaClient(t, node.Addrs().Kafka, kgo.TransactionalID(fmt.Sprint("pay", i)),
			kgo.TransactionTimeout(time.Minute))
		defer open.Close()
		testutil.EventuallyWithin(t, time.Minute, "the coordinators are available", func() bool {
			_, _, err := open.ProducerID(ctx)
			offsets := kadm.OffsetsList{{Topic: "jobs"}}.Offsets()
			return errors.Join(err, kadm.NewClient(open).CommitAllOffsets(ctx, fmt.Sprint("billing", i), offsets)) == nil
		})
	}
	err := errors.Join(open.BeginTransaction(), open.ProduceSync(ctx, &kgo.Record{Topic: "jobs"}).FirstErr())
	if err != nil {
		t.Fatal(err)
	}

	await(cli.ExitUsage, "usage,release,default,", "either a user or --no-user")
	await(cli.ExitNotFound, "usage,release,missing,someone")
	await(cli.ExitOK, "usage,release,default,--no-user,--dry-run", "Kafka group 6 would be deleted")
	await(cli.ExitUsage, "usage,release,default,--no-user", "6 Kafka groups (billing0, ", "5 transactional IDs")
	await(cli.ExitOK, "usage,release,default,--no-user,--transactional-ids,--force,--yes",
		"transactional ID 5 deleted", "transactional ID 1 kept: has an open transaction")
	await(cli.ExitOK, "usage,release,default,--no-user,--force,--yes",
		"Kafka group 6 deleted", "transactional ID 1 kept: has an open transaction")
	if err := open.EndTransaction(ctx, kgo.TryCommit); err != nil {
		t.Errorf("the open transaction failed: %v", err)
	}
	await(cli.ExitOK, "usage,release,default,--no-user,--force,--yes", "transactional ID 1 deleted")
	await(cli.ExitOK, releaseUser+",--yes", "queue group partition 3 kept: has jobs in flight or was polled")

	cluster.Nodes[2].Kill()
	await(cli.ExitFailure, releaseUser+",--force,--yes", "omits 1 unavailable partition", "of jobs")
	cluster.Nodes[2].Restart()
	await(cli.ExitOK, releaseUser+",--force,--yes", "queue group partition 1 deleted")
	for _, a := range decode[[]apitypes.Account](t, await(cli.ExitOK, "usage,ls,--json")) {
		if a.Resource == "queues" || a.Resource == "committed_offsets" {
			t.Errorf("%+v remains", a)
		}
	}
}

func TestFullAccountNamesItsLimitAndLeavesTheClusterHealthy(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	node := servertest.Start(t, servertest.WithSetting("FELIX_MEMORY_BUDGET_BYTES", "16MiB"))
	config := "--config=" + node.FelixctlConfig()
	if got := runCtl(t, "", nil, "cache", "create", "sessions", config); got.status != cli.ExitOK {
		t.Fatal(got.err)
	}
	c, err := client.Connect(t.Context(), node.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for i, cache := 0, c.Cache("sessions"); err == nil; i++ {
		err = cache.Put(t.Context(), fmt.Sprintf("%01000d", i), nil, 0)
	}
	if !errors.Is(err, client.ErrLimitExceeded) || !strings.Contains(err.Error(), "durable_caches") {
		t.Errorf("got %v, want limit_exceeded for durable_caches", err)
	}
	got := runCtl(t, "", nil, "cluster", "status", config)
	_, notice, _ := strings.Cut(got.out, "notice")
	if got.status != cli.ExitOK || strings.Contains(got.out, "NOT healthy") || !strings.Contains(notice, "durable_caches") {
		t.Errorf("exit status %d, want a healthy cluster with a notice:\n%s", got.status, got.out)
	}
}
