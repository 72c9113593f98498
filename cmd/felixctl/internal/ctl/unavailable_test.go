package ctl

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/groupcmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// blockedPort is a network on which one address rejects connections, or drops their packets.
type blockedPort struct {
	*memnet.Network
	addr   string
	silent bool
}

func (b blockedPort) DialContext(ctx context.Context, protocol, addr string) (net.Conn, error) {
	switch {
	case addr != b.addr:
		return b.Network.DialContext(ctx, protocol, addr)
	case b.silent:
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Net: protocol, Err: ctx.Err()}
	}
	return nil, &net.OpError{Op: "dial", Net: protocol, Err: network.ErrRefused}
}

// runner is like the function of that name, for commands that use b.
func (b blockedPort) runner(t *testing.T, flag string) func(status int, line string, parts ...string) {
	return func(status int, line string, parts ...string) {
		t.Helper()
		var out bytes.Buffer
		process := cli.Process{Args: append(strings.Fields(line), flag), In: strings.NewReader(""), Out: &out, Err: &out}
		if got := Main(network.With(t.Context(), b), process); got != status {
			t.Errorf("%s: got status %d, want %d\n%s", line, got, status, &out)
		}
		for _, p := range parts {
			if !strings.Contains(out.String(), p) {
				t.Errorf("%s: no %q in\n%s", line, p, &out)
			}
		}
	}
}

func TestUnreachableBrokerAffectsOnlyItsOwnPartitions(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		cluster := servertest.StartCluster(t, 3)
		config := "--config=" + cluster.Nodes[0].FelixctlConfig()
		run := runner(t, config)
		run(0, "topic create orders --partitions 3 --replicas 1")
		for p := range 3 {
			run(0, fmt.Sprint("produce orders x --count 10 --partition ", p))
		}
		run(0, "group reset-offsets g --topic orders --to-offset 4 --execute")
		coordinator := decode[[]groupcmd.GroupInfo](t, run(0, "group describe g --json"))[0].Coordinator
		victim := cluster.Nodes[2]
		if strings.HasSuffix(victim.Addrs().Kafka, fmt.Sprint(":", coordinator.Port)) {
			victim = cluster.Nodes[1]
		}
		var lost int32
		for _, p := range decode[[]topiccmd.TopicInfo](t, run(0, "topic describe orders --nodes --json"))[0].Partitions {
			if p.Node == victim.ID() {
				lost = p.Partition
			}
		}
		kept, named := (lost+1)%3, fmt.Sprintf("partition %d: the partition is unavailable", lost)

		for _, silent := range []bool{false, true} {
			t.Log("silent:", silent)
			run := blockedPort{memnet.Of(t), victim.Addrs().Kafka, silent}.runner(t, config)
			run(0, "topic ls", "1 of 3 failed", named)
			run(0, "topic describe orders", "the partition is unavailable", " B")
			run(0, "group describe g", "the partition is unavailable", " 6 ")
			run(cli.ExitUnreachable, "group ls", "Empty", "the list is incomplete")
			run(cli.ExitUnreachable, "txn list", "is unavailable")
			byKafka := blockedPort{memnet.Of(t), victim.Addrs().Kafka, silent}.runner(t, "--brokers="+cluster.Nodes[0].Addrs().Kafka)
			byKafka(cli.ExitUsage, "topic delete orders", "all records of 3 partitions")
			byKafka(cli.ExitUnreachable, "topic trim orders --before end --yes", named)
			byKafka(0, fmt.Sprint("topic trim orders --before 1 --yes --partition ", kept))
			run(cli.ExitUnreachable, "group reset-offsets g --topic orders --to-latest --execute", named)
			run(0, fmt.Sprint("group reset-offsets g --to-offset 4 --execute --topic orders:", kept))
		}
		run(0, "group delete g --yes")
		blockedPort{memnet.Of(t), victim.Addrs().Kafka, true}.runner(t, config)(0,
			fmt.Sprint("group reset-offsets g --to-latest --execute --topic orders:", kept))

		victim.Kill()
		offline := fmt.Sprintf("partition %d of orders is unavailable", lost)
		run(cli.ExitUsage, "topic delete orders", "all records of 3 partitions", offline)
		run(cli.ExitUsage, "topic config orders --set retention.ms=1000", "an unknown number", offline)
		run(0, fmt.Sprint("topic trim orders --before 2 --yes --partition ", kept))
	})
}
