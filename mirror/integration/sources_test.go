package integration

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
)

func TestHiddenLastBatchIsAGapOnlyInACompactedTopicOfRedpanda(t *testing.T) {
	testutil.SlowWithRace(t)
	for clusterID, wantEnd := range map[string]int64{"redpanda.1": 4, "kafka": 2} {
		memnet.Test(t, func(t *testing.T) {
			source := startLastingSource(t, "compacted", "late", "plain", "_redpanda.audit_log")
			source.Change(func() { source.ClusterID = clusterID })
			for _, topic := range []string{"compacted", "late", "plain"} {
				source.Write(topic, "a", "b")
				source.Edit(topic, func(s *mirrortest.Topic) {
					if topic != "plain" {
						s.Configs["cleanup.policy"], s.Configs["delete.retention.ms"] = "compact", "-1"
					}
					if s.Stalled = topic == "late"; !s.Stalled {
						s.End += 2
					}
				})
			}
			m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
			time.Sleep(5 * time.Second)
			source.Edit("late", func(s *mirrortest.Topic) { s.Stalled = false })
			time.Sleep(30 * time.Second)
			admin := kadm.NewClient(m.kafka())
			ends, err := admin.ListEndOffsets(t.Context(), "compacted", "plain")
			if err != nil || ends["compacted"][0].Offset != wantEnd || ends["plain"][0].Offset != 2 {
				t.Errorf("%s: got the ends %+v, %v", clusterID, ends, err)
			}
			m.expect("late", "0=a", "1=b")
			if state := m.describe(); len(state.Topics) != 3 || len(state.Skipped) != 1 {
				t.Errorf("only the audit log may be skipped: %+v", state.Skipped)
			}
		})
	}
}
