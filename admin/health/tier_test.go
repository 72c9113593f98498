package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/tier"
)

func tieredShard(partition int32) ids.ShardID {
	return ids.ShardID{Topic: ids.TopicID{1}, Partition: partition}
}

func TestOutageOfManyShardsIsOneReport(t *testing.T) {
	st := tier.Status{Problems: []tier.Problem{{Op: tier.OpConnect, Message: "refused"}}}
	for p := range int32(5000) {
		id := tieredShard(p)
		st.Shards = append(st.Shards, tier.ShardStatus{Shard: id, LagBytes: 10, Lag: time.Hour})
		st.Problems = append(st.Problems,
			tier.Problem{Op: tier.OpAudit, Shard: id}, tier.Problem{Op: tier.OpUpload, Shard: id})
	}
	want := []TierReport{
		{Kind: apitypes.TierUnreachable, Shards: 5000, WaitingBytes: 50_000, Example: tieredShard(0), Cause: "refused"},
	}
	if got := tierReports(st, metadata.TierStore{ID: "s"}); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestTierProblemsAreClassifiedByRemedy(t *testing.T) {
	id := tieredShard(0)
	failedUpload := tier.Problem{Op: tier.OpUpload, Shard: id}
	missing := tier.Problem{Op: tier.OpRead, Shard: id, Kind: tier.Damage}
	for name, c := range map[string]struct {
		lag      time.Duration
		problems []tier.Problem
		want     apitypes.TierProblemKind
	}{
		"short lag":       {4 * time.Minute, nil, ""},
		"long lag":        {5 * time.Minute, nil, apitypes.TierUpload},
		"brief failure":   {time.Second, []tier.Problem{failedUpload}, ""},
		"lasting failure": {time.Minute, []tier.Problem{failedUpload}, apitypes.TierUpload},
		"missing object":  {time.Hour, []tier.Problem{failedUpload, missing}, apitypes.TierDamage},
		"another store":   {0, []tier.Problem{{Op: tier.OpConnect, Kind: tier.Damage}, missing}, apitypes.TierWrongStore},
		"copy":            {time.Hour, []tier.Problem{{Op: tier.OpClaim, Kind: tier.Copy}, missing}, apitypes.TierCopy},
		"failed claim":    {0, []tier.Problem{{Op: tier.OpClaim}}, apitypes.TierUnreachable},
		"deleted topic":   {0, []tier.Problem{{Op: tier.OpDelete}}, apitypes.TierPurge},
		"retention":       {0, []tier.Problem{{Op: tier.OpDelete, Shard: id}}, apitypes.TierOperation},
	} {
		var got apitypes.TierProblemKind
		st := tier.Status{Shards: []tier.ShardStatus{{Shard: id, Lag: c.lag}}, Problems: c.problems}
		for _, r := range tierReports(st, metadata.TierStore{ID: "s"}) {
			got += r.Kind
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFullDiskRemedyFitsTieredTopics(t *testing.T) {
	outage := tier.Status{Problems: []tier.Problem{{Op: tier.OpConnect}}}
	for want, got := range map[string]string{
		"lower a topic's retention.ms": fullDiskRemedy(outage, false),
		"local.retention.ms":           fullDiskRemedy(tier.Status{}, true),
		"tiered storage first":         fullDiskRemedy(outage, true),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in %q", want, got)
		}
	}
}
