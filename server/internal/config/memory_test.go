package config

import (
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestAutoMemoryBudget(t *testing.T) {
	unknown := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	for name, test := range map[string]struct {
		cgroup, machine memlimit.Provider
		want            uint64
	}{
		"container":      {memlimit.Limit(256 * mib), memlimit.Limit(8 * gib), 128 * mib},
		"tiny container": {memlimit.Limit(mib), memlimit.Limit(8 * gib), minMemoryBudget},
		"huge container": {memlimit.Limit(64 * gib), memlimit.Limit(8 * gib), 2 * gib},
		"machine":        {unknown, memlimit.Limit(8 * gib), 2 * gib},
		"unknown":        {unknown, unknown, fallbackMemoryBudget},
	} {
		if got := autoMemoryBudget(test.cgroup, test.machine); got != test.want {
			t.Errorf("%s: budget %d, want %d", name, got, test.want)
		}
	}
}

func TestSmallMemoryBudgetLowersRequestLimitAndWarnsAboutTailCache(t *testing.T) {
	l, err := Load(Sources{
		ReadFile: noFile, Environ: []string{"FELIX_MEMORY_BUDGET_BYTES=32MiB", "FELIX_HOT_TAIL_BYTES=1GiB"},
	})
	if err != nil {
		t.Fatal(err)
	}
	if c := l.Config; c.Kafka.MaxRequestBytes != 4*mib {
		t.Errorf("request limit %d, want 4 MiB", c.Kafka.MaxRequestBytes)
	}
	if got := strings.Join(l.Warnings, "\n"); strings.Count(got, "is lowered") != 1 {
		t.Errorf("want one warning about the tail cache, got %q", got)
	}
}

func TestDefaultTailCacheGrowsWithTheMemoryBudget(t *testing.T) {
	for environ, want := range map[string]int64{
		"FELIX_MEMORY_BUDGET_BYTES=128MiB":                         16 * mib,
		"FELIX_MEMORY_BUDGET_BYTES=8GiB":                           64 * mib,
		"FELIX_MEMORY_BUDGET_BYTES=100GiB":                         256 * mib,
		"FELIX_MEMORY_BUDGET_BYTES=8GiB FELIX_HOT_TAIL_BYTES=1MiB": mib,
	} {
		l, err := Load(Sources{ReadFile: noFile, Environ: strings.Fields(environ)})
		if err != nil {
			t.Fatal(err)
		}
		if got := l.Config.Storage.HotTailBytes; got != want {
			t.Errorf("%s: %d bytes, want %d", environ, got, want)
		}
	}
}
