package groups

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

// lagHarness returns a harness with the given high watermarks, keyed by "topic/partition". Other partitions count as
// not open on this node.
func lagHarness(t *testing.T, marks map[string]int64, change ...func(*Options)) (*harness, *prometheus.Registry) {
	t.Helper()
	reg := prometheus.NewRegistry()
	h := newHarness(t, append([]func(*Options){func(o *Options) {
		o.Registerer = reg
		o.HighWatermarks = func(topics []ids.TopicID) map[ids.ShardID]ids.Offset {
			all := map[ids.ShardID]ids.Offset{}
			for topic := range o.Image().EachTopic {
				for p := range int32(len(topic.Partitions)) {
					if hw, ok := marks[fmt.Sprintf("%s/%d", topic.Name, p)]; ok && slices.Contains(topics, topic.ID) {
						all[topic.Shard(p)] = ids.Offset(hw)
					}
				}
			}
			return all
		}
	}}, change...)...)
	return h, reg
}

// series returns a gauge's values, keyed by their space-separated label values.
func series(t *testing.T, reg *prometheus.Registry, name string) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]float64{}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			var labels []string
			for _, l := range m.GetLabel() { // sorted by name: group, tenant, topic
				labels = append(labels, l.GetValue())
			}
			out[strings.Join(labels, " ")] = m.GetGauge().GetValue()
		}
	}
	return out
}

// mustCommitOffsets is like mustCommit for arbitrary topics and partitions.
func (h *harness) mustCommitOffsets(k Key, offsets map[TopicPartition]int64) {
	h.t.Helper()
	r := &CommitRequest{Key: k, Generation: -1, RetentionMs: -1}
	for at, offset := range offsets {
		r.Offsets = append(r.Offsets, OffsetCommit{
			Topic: at.Topic, Partition: at.Partition, Offset: offset, LeaderEpoch: -1,
		})
	}
	ch := make(chan itemResults, 1)
	h.c.Commit(r, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	wantErr(h.t, receive(h.t, ch).err, nil)
}

const (
	lagMetric    = "felix_kafka_group_lag"
	hiddenMetric = "felix_kafka_group_lag_hidden_groups"
)

func wantSeries(t *testing.T, reg *prometheus.Registry, name string, want map[string]float64) {
	t.Helper()
	if diff := cmp.Diff(want, series(t, reg, name)); diff != "" {
		t.Errorf("%s: %s", name, diff)
	}
}

// Lag is reported per group and topic. It is summed over the partitions that have a committed offset, and is never
// negative.
func TestLag(t *testing.T) {
	h, reg := lagHarness(t, map[string]int64{"a/0": 10, "a/1": 20, "b/0": 5})
	wantSeries(t, reg, lagMetric, map[string]float64{})
	other := Key{Tenant: "t", Group: "other"}
	h.mustCommitOffsets(testKey, map[TopicPartition]int64{
		{topicA, 0}: 4, {topicA, 1}: 20, {topicB, 0}: 9,
	})
	h.mustCommitOffsets(other, map[TopicPartition]int64{{topicA, 1}: 0, {topicB, 0}: 1, {topicB, 3}: 1})
	h.newStableGroup(Key{Tenant: "t", Group: "no-offsets"})
	wantSeries(t, reg, lagMetric, map[string]float64{
		"g t a":     6,  // a/1 has no lag
		"g t b":     0,  // committed past the high watermark, as after a manual reset
		"other t a": 20, // the end of b/3 is unknown, so b has no series
	})
	wantSeries(t, reg, hiddenMetric, map[string]float64{"": 0})
	wantSeries(t, reg, "felix_kafka_group_offsets", map[string]float64{"": 6})
	wantSeries(t, reg, "felix_kafka_groups", map[string]float64{
		"Empty": 2, "PreparingRebalance": 0, "CompletingRebalance": 0, "Stable": 1, "Assigning": 0, "Reconciling": 0,
		"NotReady": 0,
	})

	// Deleted groups and topics are no longer reported.
	wantErr(t, h.deleteGroup(other), nil)
	h.setImage(h.buildImage(1, topicB)) // same leader epoch, so no reload
	testutil.Eventually(t, "the deleted topic's offsets are gone", func() bool { return h.offsetOf(testKey, 0) == -1 })
	wantSeries(t, reg, lagMetric, map[string]float64{"g t b": 0})
}

// Every scrape reports the same series, the first ones by name if the lags are equal, within each tenant's part of the limit, and counts the
// groups that are not fully reported.
func TestLagSeriesLimit(t *testing.T) {
	marks := map[string]int64{"a/0": 10, "b/0": 10}
	both := map[TopicPartition]int64{{topicA, 0}: 1, {topicB, 0}: 1}
	all := []string{
		"g1 t a", "g1 u a", "g1 t b", "g1 u b",
		"g2 t a", "g2 t b", "g3 t a", "g3 t b",
	}
	tests := []struct {
		limit, shown int
		hidden       float64
	}{
		{-1, 0, 4}, {1, 1, 4}, {2, 2, 4}, {3, 3, 3}, {4, 4, 2}, {6, 6, 1}, {7, 7, 1}, {8, 8, 0}, {9, 8, 0},
	}
	for _, tt := range tests {
		t.Run(fmt.Sprintf("limit_%d", tt.limit), func(t *testing.T) {
			h, reg := lagHarness(t, marks, func(o *Options) { o.MaxLagSeries = tt.limit })
			for _, k := range []Key{{Tenant: "u", Group: "g1"}, {Tenant: "t", Group: "g3"}, {Tenant: "t", Group: "g1"}, {Tenant: "t", Group: "g2"}} { // unsorted
				h.mustCommitOffsets(k, both)
			}
			want := slices.Clone(all[:tt.shown])
			slices.Sort(want)
			for range 5 { // repeat to catch a dependence on map order
				var got []string
				for labels := range series(t, reg, lagMetric) {
					got = append(got, labels)
				}
				slices.Sort(got)
				if diff := cmp.Diff(want, got); diff != "" && len(want)+len(got) > 0 {
					t.Fatalf("series: %s", diff)
				}
				wantSeries(t, reg, hiddenMetric, map[string]float64{"": tt.hidden})
			}
		})
	}
}

func TestLagSeriesLimitKeepsTheLargestLags(t *testing.T) {
	h, reg := lagHarness(t, map[string]int64{"a/0": 100}, func(o *Options) { o.MaxLagSeries = 2 })
	for i, offset := range []int64{100, 50, 100, 99, 100, 100, 100, 0} {
		h.mustCommitOffsets(Key{Tenant: "t", Group: fmt.Sprint("g", i)}, map[TopicPartition]int64{{topicA, 0}: offset})
	}
	wantSeries(t, reg, lagMetric, map[string]float64{"g1 t a": 50, "g7 t a": 100})
	wantSeries(t, reg, hiddenMetric, map[string]float64{"": 6})
}

func TestLagIsOmittedWithoutHighWatermarks(t *testing.T) {
	h, reg := lagHarness(t, nil, func(o *Options) { o.HighWatermarks = nil })
	h.mustCommit(testKey, 1)
	wantSeries(t, reg, lagMetric, map[string]float64{})
	wantSeries(t, reg, hiddenMetric, map[string]float64{})
	wantSeries(t, reg, "felix_kafka_group_offsets", map[string]float64{"": 1})
}

func TestScrapeDuringCommitsAndDeletes(t *testing.T) {
	h, reg := lagHarness(t, map[string]int64{"a/0": 10})
	stop := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			default:
				if _, err := reg.Gather(); err != nil {
					t.Error(err)
					return
				}
			}
		}
	}()
	for i := range 200 {
		k := Key{Tenant: "t", Group: fmt.Sprintf("g%d", i%10)}
		h.mustCommit(k, int64(i))
		if i%7 == 0 {
			wantErr(t, h.deleteGroup(k), nil)
		}
	}
	close(stop)
	<-done
}

func TestEveryGroupIDHasItsOwnValidLabel(t *testing.T) {
	h, reg := lagHarness(t, map[string]int64{"a/0": 10})
	long := strings.Repeat("é", 8000)
	groups := []string{"\xff", "\xfe", "\ufffd", `\xff`, `"\xff"`, long + "1", long + "2"}
	for _, id := range groups {
		h.mustCommitOffsets(Key{Tenant: "t", Group: id}, map[TopicPartition]int64{{topicA, 0}: 4})
	}
	got := series(t, reg, lagMetric)
	if len(got) != len(groups) || got[`"\xff" t a`] != 6 || len(fmt.Sprint(got)) > 2000 {
		t.Errorf("got %v, want %d short series", got, len(groups))
	}
}

func TestOneUserCannotTakeAllLagSeriesOfItsTenant(t *testing.T) {
	h, reg := lagHarness(t, map[string]int64{"a/0": 10}, func(o *Options) { o.MaxLagSeries = 3 })
	for group, user := range map[string]string{"g1": "heavy", "g2": "heavy", "g3": "heavy", "g4": "light"} {
		ch := make(chan error, 1)
		h.c.Commit(&CommitRequest{
			Key: Key{Tenant: "t", Group: group}, User: user, Generation: -1, RetentionMs: -1,
			Offsets: []OffsetCommit{{Topic: topicA, Offset: 1}},
		}, func(err error, _ []error) { ch <- err })
		wantErr(t, receive(t, ch), nil)
	}
	wantSeries(t, reg, lagMetric, map[string]float64{"g1 t a": 9, "g2 t a": 9, "g4 t a": 9})
	wantSeries(t, reg, hiddenMetric, map[string]float64{"": 1})
}
