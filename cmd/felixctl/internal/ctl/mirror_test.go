package ctl

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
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
