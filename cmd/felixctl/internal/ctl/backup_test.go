package ctl

import (
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestBackup(t *testing.T) {
	c, dev := startDevNode(t)
	dir := t.TempDir()
	viewer := "--controlplane-token=" + mintToken(t, dev, nil, "node.view:cluster:*")
	expectRun(t, cli.ExitRejected, "", []string{"backup", "create", dir, viewer, c}, "tenant.manage on cluster:*")
	expectRun(t, cli.ExitUsage, "", []string{"backup", "create", "gs://bucket", c}, "s3://BUCKET/PREFIX")
	expectRun(t, cli.ExitFailure, "", []string{"backup", "verify", dir}, "no complete backup")

	created := decode[struct{ ID string }](t, expectRun(t, cli.ExitOK, "", []string{"backup", "create", dir, "--json", c}))
	expectRun(t, cli.ExitUsage, "", []string{"backup", "prune", dir, "--yes"}, "--keep")
	expectRun(t, cli.ExitOK, "", []string{"backup", "prune", dir, "--keep", "2", "--yes"}, "deleted 0 backups")
	expectRun(t, cli.ExitOK, "", []string{"backup", "ls", dir}, created.ID)
	expectRun(t, cli.ExitOK, "", []string{"backup", "verify", dir, "--backup", created.ID}, "is intact")
}
