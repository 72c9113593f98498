package ctl

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/servertest"
)

func TestClusterServesWhileFeaturesAreFinalizedOneByOne(t *testing.T) {
	testutil.Slow(t)
	nodes := servertest.StartCluster(t, 3, servertest.WithSetting("cluster_initial_features", "none")).Nodes
	await := func(status int, command, want string) {
		t.Helper()
		testutil.EventuallyWithin(t, time.Minute, command, func() bool {
			got := runCtl(t, "", nil, append(strings.Fields(command), "--config="+nodes[0].FelixctlConfig())...)
			return got.status == status && strings.Contains(got.out+got.err, want)
		})
	}
	await(cli.ExitOK, "stream create orders --replication 3 --consistency quorum", "")
	await(cli.ExitOK, "cache create prices --replication 3 --consistency quorum", "")
	await(cli.ExitRejected, "features finalize majority_ack --dry-run", "finalize generation_start first")
	await(cli.ExitRejected, "features finalize fenced_caches --yes", "finalize generation_start, majority_ack first")
	await(cli.ExitNotFound, "features finalize other --yes", "use one of")
	await(cli.ExitOK, "features ls", "generation_start  no")
	for _, name := range metadata.AllFeatures.Names() {
		await(cli.ExitOK, "pub orders "+name, "")
		await(cli.ExitOK, "cache put prices last "+name, "")
		await(cli.ExitOK, "features finalize "+name+" --dry-run", "can be finalized")
		await(cli.ExitOK, "features finalize "+name+" --dry-run", "nothing was changed")
		await(cli.ExitOK, "features finalize "+name+" --yes", "finalized")
		await(cli.ExitOK, "features finalize "+name, "is already finalized")
		await(cli.ExitOK, "sub orders --exit", name)
		await(cli.ExitOK, "cache get prices last", name)
	}
	await(cli.ExitOK, "cluster status", "  healthy")
}
