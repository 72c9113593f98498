package mirror

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// promotedJobs returns a promoted topic whose first partition is empty, and completes snap with it.
func promotedJobs(snap *sourceSnapshot) map[string]*metadata.Topic {
	topics := []*metadata.Topic{{
		ID: ids.TopicID{1}, Namespace: ids.DefaultNamespace, Name: "jobs",
		Mirror: &metadata.MirroredTopic{State: metadata.MirrorStopped, Shards: []metadata.MirroredShard{{}, {Stop: 5}}},
	}}
	snap.setEnds(topics, map[string]bool{"jobs": true}, nil, nil)
	return snap.usable(topics)
}

// Kafka reports no start offset for a partition that has delivered nothing.
func TestShareGroupGetsTheStopOffsetOfAnEmptyPartition(t *testing.T) {
	snap := &sourceSnapshot{groups: map[string]*sourceGroup{"g": {share: true, lastSubscribed: []string{"jobs"}}}}
	usable := promotedJobs(snap)
	if got := snap.request("g", usable).Offsets; !slices.Equal(got, []copiedOffset{{Shard: usable["jobs"].Shard(0)}}) {
		t.Errorf("got %+v", got)
	}
}

func TestUnreadableQueuesDoNotStopTheOffsetsOfAPromotedTopic(t *testing.T) {
	if promotedJobs(&sourceSnapshot{queues: map[string]topicQueues{"jobs": {err: errNoResult}}})["jobs"] == nil {
		t.Error("the topic's offsets are not copied")
	}
}

func TestGroupThatWasNeverSeenRunningIsWarnedAboutAfterTheRunningOnes(t *testing.T) {
	offsets := map[topicPartition]copiedOffset{{"jobs", 0}: {}}
	snap := &sourceSnapshot{groups: map[string]*sourceGroup{
		"left": {offsets: offsets}, "running": {offsets: offsets, active: true}, "unrelated": {},
	}}
	usable := promotedJobs(snap)
	usable["jobs"].Mirror.State = metadata.Mirroring
	got := snap.groupRisks(usable)
	if len(got) != 2 || !strings.Contains(got[1].Text, `"left" has no offset in partition 1`) {
		t.Errorf("got %+v", got)
	}
}

func TestNewTrackerNamesTheGroupsWhoseSubscriptionsItHasNotSeen(t *testing.T) {
	snap := &sourceSnapshot{groups: map[string]*sourceGroup{
		"running": {listed: true, active: true}, "seen": {listed: true, lastSubscribed: []string{"jobs"}}, "only-here": {},
	}}
	if got := snap.forgottenGroups(time.Unix(0, 0)); got != nil {
		t.Errorf("got %+v", got)
	}
	snap.groups["stopped"] = &sourceGroup{listed: true}
	if got := snap.forgottenGroups(time.Unix(0, 0)); len(got) != 1 || !strings.Contains(got[0].Text, `1, such as "stopped"`) {
		t.Errorf("got %+v", got)
	}
}

func TestShareGroupWithoutAPositionStartsAtTheOldestRecordUnlessFelixLacksItsQueue(t *testing.T) {
	for want, queues := range map[int]map[string]topicQueues{2: nil, 1: {"jobs": {extent: "all"}}} {
		snap := &sourceSnapshot{
			groups: map[string]*sourceGroup{"g": {share: true, lastSubscribed: []string{"jobs"}}}, queues: queues,
			starts: map[topicPartition]ids.Offset{{"jobs", 1}: 0},
		}
		if got := snap.request("g", promotedJobs(snap)).Offsets; len(got) != want || got[want-1].Offset != 0 {
			t.Errorf("got %+v, want %d offsets", got, want)
		}
	}
}
