package controller

import (
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

type (
	commands = []metadata.Command
	cutover  = metadata.Cutover
)

const promotionDeadline = 1000

var (
	copyA, copyB = topicID(1), topicID(2)

	promotingSome = cutover{PromoteByMs: promotionDeadline}
	promotingAll  = cutover{PromoteByMs: promotionDeadline, PromoteAll: true}
	failedOver    = cutover{Stops: 1, Closed: true, FailedOver: true}

	createMirror = metadata.PutMirror{Create: true, Mirror: metadata.Mirror{Name: "m", Tenant: "default"}}
	pauseCopying = metadata.PauseMirror{Name: "m", Paused: true}
)

// newMirrorFleet returns one broker and the mirror "m" with topics a and b, of two partitions each. It then runs steps.
func newMirrorFleet(t *testing.T, steps ...metadata.Command) testFleet {
	t.Helper()
	f, sync := newTestFleet(t, 1, ""), metadata.SyncMirror{Name: "m"}
	for i, name := range []string{"a", "b"} {
		source := &metadata.NewSourceTopic{Name: name, Starts: []ids.Offset{0, 0}, ReplicationFactor: 1}
		sync.Topics = append(sync.Topics, metadata.SourceTopic{ID: topicID(i + 1), New: source})
	}
	for _, cmd := range append(commands{createMirror, sync}, steps...) {
		f.run(errcode.OK, cmd)
	}
	return f
}

func promoteCopies(topics ...ids.TopicID) metadata.StopMirror {
	return metadata.StopMirror{Name: "m", Topics: topics, PromoteByMs: promotionDeadline}
}

func promoteAllBut(leftOut ...string) metadata.StopMirror {
	return metadata.StopMirror{Name: "m", LeftOut: leftOut, PromoteByMs: promotionDeadline}
}

func failOverCopies(topics ...ids.TopicID) metadata.StopMirror {
	return metadata.StopMirror{Name: "m", Topics: topics}
}

// completePromotion ends a promotion. Without complete topics, it has timed out.
func completePromotion(observed cutover, complete ...ids.TopicID) metadata.EndPromotion {
	return metadata.EndPromotion{Name: "m", Observed: observed, Complete: complete}
}

func withDeleted(c metadata.EndPromotion, deleted ...ids.TopicID) metadata.EndPromotion {
	c.Deleted = deleted
	return c
}

func failCopy(topic ids.TopicID, sourceDeleted bool) metadata.ReportMirroredShard {
	return metadata.ReportMirroredShard{Broker: 1, Topic: topic, Failure: "diverged", SourceDeleted: sourceDeleted}
}

// stopShard reports the stop offset of a partition of topic a.
func stopShard(partition int32, stop ids.Offset) metadata.ReportMirroredShard {
	return metadata.ReportMirroredShard{Broker: 1, Topic: copyA, Partition: partition, Stopped: true, Stop: stop}
}

// expectMirror compares the mirror's progress, and a summary of its topics, with the given ones.
func (f testFleet) expectMirror(topics string, want cutover) {
	f.t.Helper()
	mirror, states := f.image.Mirror("m"), []string{}
	for _, t := range mirror.TopicsIn(f.image) {
		state := t.Name + " " + []string{"mirroring", "failed", "promoting", "stopping", "stopped"}[t.Mirror.State]
		if t.Mirror.FailedOver {
			state += " by failover"
		}
		if t.Mirror.SourceDeleted {
			state += " without source"
		}
		if slices.Contains(mirror.LeftOut, t.Name) {
			state += " and left out"
		}
		states = append(states, state)
	}
	if got := strings.Join(states, ", "); got != topics || mirror.Cutover != want {
		f.t.Errorf("got  %s; %+v\nwant %s; %+v", got, mirror.Cutover, topics, want)
	}
}

// cutoverCases lists commands that must succeed, and their result.
type cutoverCases map[string]struct {
	steps   commands
	topics  string
	cutover cutover
}

func (cases cutoverCases) run(t *testing.T) {
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) { newMirrorFleet(t, tc.steps...).expectMirror(tc.topics, tc.cutover) })
	}
}

func TestMirrorFailoverStopsTopicsAtOnce(t *testing.T) {
	const one, both = "a stopping by failover, b mirroring", "a stopping by failover, b stopping by failover"
	cutoverCases{
		"all":                {commands{failOverCopies()}, both, failedOver},
		"all_repeated":       {commands{failOverCopies(), failOverCopies()}, both, failedOver},
		"one":                {commands{failOverCopies(copyA)}, one, cutover{Stops: 1}},
		"one_repeated":       {commands{failOverCopies(copyA), failOverCopies(copyA)}, one, cutover{Stops: 1}},
		"failed_topic":       {commands{failCopy(copyA, false), failOverCopies(copyA)}, one, cutover{Stops: 1}},
		"paused":             {commands{pauseCopying, failOverCopies()}, both, failedOver},
		"during_a_promotion": {commands{promoteAllBut("b"), failOverCopies()}, both, failedOver},
		"one_during_a_promotion": {
			commands{promoteAllBut("b"), failOverCopies(copyA)},
			"a stopping by failover, b mirroring and left out",
			cutover{PromoteByMs: promotionDeadline, PromoteAll: true, Stops: 1},
		},
		"after_a_promotion": {
			commands{promoteCopies(), completePromotion(promotingAll, copyA, copyB), failOverCopies()},
			"a stopping, b stopping",
			cutover{Stops: 2, Closed: true, FailedOver: true},
		},
	}.run(t)
}

func TestPromotionStartsForTheSelectedTopics(t *testing.T) {
	const leftOut = "a promoting, b mirroring and left out"
	cutoverCases{
		"all":                {commands{promoteCopies()}, "a promoting, b promoting", promotingAll},
		"one":                {commands{promoteCopies(copyA)}, "a promoting, b mirroring", promotingSome},
		"one_after_another":  {commands{promoteCopies(copyA), promoteCopies(copyB)}, "a promoting, b promoting", promotingSome},
		"left_out":           {commands{promoteAllBut("b")}, leftOut, promotingAll},
		"left_out_later":     {commands{promoteCopies(), promoteAllBut("b")}, leftOut, promotingAll},
		"failed_topic":       {commands{failCopy(copyB, false), promoteCopies()}, "a promoting, b failed", promotingAll},
		"all_left_out_later": {commands{promoteCopies(), promoteAllBut("a", "b")}, "a mirroring, b mirroring", cutover{}},
		"stopping_topic": {
			commands{failOverCopies(copyB), promoteCopies()},
			"a promoting, b stopping by failover",
			cutover{PromoteByMs: promotionDeadline, PromoteAll: true, Stops: 1},
		},
	}.run(t)
}

func TestPromotionOfAllTopicsClosesAMirrorWhoseTopicsHaveStopped(t *testing.T) {
	const stopping = "a stopping by failover, b stopping by failover"
	cutoverCases{
		"all": {commands{failOverCopies(copyA, copyB), promoteCopies()}, stopping, cutover{Stops: 1, Closed: true}},
		"one": {commands{failOverCopies(copyA, copyB), promoteCopies(copyA)}, stopping, cutover{Stops: 1}},
	}.run(t)
	t.Run("before_the_first_copy", func(t *testing.T) {
		f := newTestFleet(t, 1, "")
		f.run(errcode.OK, createMirror)
		f.run(errcode.OK, promoteCopies())
		f.expectMirror("", cutover{})
	})
}

// An operator may yet delete a topic that was left out, to have it copied again.
func TestRepeatedPromotionThatLeavesOutATopicKeepsTheMirrorOpen(t *testing.T) {
	promoteA, completeA := promoteAllBut("b"), completePromotion(promotingAll, copyA)
	cutoverCases{
		"repeated": {commands{promoteA, completeA, promoteA}, "a stopping, b mirroring", cutover{Stops: 1}},
		"failed_over": {
			commands{failOverCopies(copyA), promoteA}, "a stopping by failover, b mirroring", cutover{Stops: 1},
		},
	}.run(t)
}

func TestCompletePromotionStopsItsTopicsTogether(t *testing.T) {
	const deleted = "stopping by failover without source"
	closed, completeA := cutover{Stops: 1, Closed: true}, completePromotion(promotingAll, copyA)
	cutoverCases{
		"all": {commands{promoteCopies(), completePromotion(promotingAll, copyA, copyB)}, "a stopping, b stopping", closed},
		"one": {
			commands{promoteCopies(copyA), completePromotion(promotingSome, copyA)},
			"a stopping, b mirroring",
			cutover{Stops: 1},
		},
		"left_out": {commands{promoteAllBut("b"), completeA}, "a stopping, b mirroring", cutover{Stops: 1}},
		"failed_and_left_out": {
			commands{failCopy(copyB, false), promoteAllBut("b"), completeA}, "a stopping, b failed", cutover{Stops: 1},
		},
		"failed_and_not_selected": {
			commands{failCopy(copyB, false), promoteCopies(copyA), completePromotion(promotingSome, copyA)},
			"a stopping, b failed",
			cutover{Stops: 1},
		},
		"deleted_on_the_source": {
			commands{failCopy(copyB, false), promoteCopies(), withDeleted(completeA, copyB)}, "a stopping, b " + deleted, closed,
		},
		"deleted_after_its_own_promotion": {
			commands{
				promoteCopies(copyB), completePromotion(promotingSome, copyB), promoteCopies(),
				withDeleted(completePromotion(cutover{PromoteByMs: promotionDeadline, PromoteAll: true, Stops: 1}, copyA), copyB),
			},
			"a stopping, b stopping",
			cutover{Stops: 2, Closed: true},
		},
		"all_deleted_on_the_source": {
			commands{
				promoteCopies(), failCopy(copyA, true), failCopy(copyB, true),
				withDeleted(completePromotion(promotingAll), copyA, copyB),
			},
			"a " + deleted + ", b " + deleted, closed,
		},
	}.run(t)
}

func TestPromotionOfNamedTopicsDoesNotOpenOrCloseTheMirror(t *testing.T) {
	f := newMirrorFleet(t, failOverCopies(copyA), promoteAllBut("b"), promoteCopies(copyB))
	before := f.image.Mirror("m").Cutover
	f.run(errcode.OK, completePromotion(before, copyB))
	f.expectMirror("a stopping by failover, b stopping", cutover{Stops: 2, Closed: before.Closed})
}

func TestAbandonedPromotionReturnsItsTopicsToMirroring(t *testing.T) {
	const mirroring = "a mirroring, b mirroring"
	cancel, timeout := metadata.CancelPromotion{Name: "m"}, completePromotion(promotingAll)
	cutoverCases{
		"timeout":              {commands{promoteAllBut("b"), timeout}, mirroring, cutover{}},
		"timeout_while_paused": {commands{promoteCopies(), pauseCopying, timeout}, mirroring, cutover{}},
		"cancelled":            {commands{promoteCopies(), cancel}, mirroring, cutover{}},
		"topic_fails":          {commands{promoteCopies(), failCopy(copyB, false)}, "a mirroring, b failed", cutover{}},
		"cancelled_too_late": {
			commands{promoteCopies(), completePromotion(promotingAll, copyA, copyB), cancel},
			"a stopping, b stopping",
			cutover{Stops: 1, Closed: true},
		},
	}.run(t)
}

func TestRejectedCutoverCommandChangesNothing(t *testing.T) {
	const changed, missing = "the mirror has changed", "does not exist"
	completeA, completeBoth := completePromotion(promotingAll, copyA), completePromotion(promotingAll, copyA, copyB)
	for name, tc := range map[string]struct {
		before commands
		cmd    metadata.Command
		kind   errcode.Kind
		text   string
	}{
		"stop_of_unknown_mirror":   {nil, metadata.StopMirror{Name: "x"}, errcode.ResourceNotFound, missing},
		"end_of_unknown_mirror":    {nil, metadata.EndPromotion{Name: "x"}, errcode.ResourceNotFound, missing},
		"cancel_of_unknown_mirror": {nil, metadata.CancelPromotion{Name: "x"}, errcode.ResourceNotFound, missing},

		"promotion_while_paused":    {commands{pauseCopying}, promoteCopies(), errcode.PolicyViolation, "is paused"},
		"promotion_of_failed_topic": {commands{failCopy(copyB, false)}, promoteCopies(copyA, copyB), errcode.PolicyViolation, "b has failed"},
		"too_much_left_out": {
			nil, promoteAllBut(strings.Repeat("x", metadata.MaxMirrorBytes)), errcode.InvalidRequest, "too many topics",
		},

		"end_of_another_promotion":  {commands{promoteCopies(copyA)}, completeA, errcode.NotReady, changed},
		"end_while_paused":          {commands{promoteCopies(), pauseCopying}, completeBoth, errcode.NotReady, changed},
		"end_with_unchecked_topic":  {commands{promoteCopies()}, completeA, errcode.NotReady, changed},
		"end_with_topic_left_out":   {commands{promoteAllBut("b")}, completeBoth, errcode.NotReady, changed},
		"end_with_failed_topic":     {commands{promoteCopies(), failCopy(copyB, true)}, completeA, errcode.NotReady, changed},
		"stop_offset_while_copying": {commands{promoteCopies()}, stopShard(0, 5), errcode.PolicyViolation, "not stopping"},
	} {
		t.Run(name, func(t *testing.T) { newMirrorFleet(t, tc.before...).reject(tc.kind, tc.text, tc.cmd) })
	}
}

func TestSchemaImportEndsOnlyIfTheMirrorIsUnchanged(t *testing.T) {
	withRegistry := metadata.PutMirror{Mirror: createMirror.Mirror}
	withRegistry.Mirror.Registry.URL = "http://registry"
	f := newMirrorFleet(t, withRegistry, failOverCopies(copyA))
	f.reject(errcode.NotReady, "the mirror has changed", metadata.EndSchemaImport{Name: "m", Observed: cutover{Importing: true}})
	f.run(errcode.OK, metadata.EndSchemaImport{Name: "m", Observed: cutover{Importing: true, Stops: 1}})
	f.expectMirror("a stopping by failover, b mirroring", cutover{Stops: 1})
}

func TestCopyBecomesWritableWithTheFirstStopOffsetOfEachPartition(t *testing.T) {
	f := newMirrorFleet(t, failOverCopies(copyA), stopShard(0, 5), stopShard(0, 6))
	f.expectMirror("a stopping by failover, b mirroring", cutover{Stops: 1})
	f.run(errcode.OK, stopShard(1, 7))
	f.expectMirror("a stopped by failover, b mirroring", cutover{Stops: 1})
	f.run(errcode.OK, stopShard(1, 8))
	if got := []ids.Offset{f.topic().StopOffset(0), f.topic().StopOffset(1)}; !slices.Equal(got, []ids.Offset{5, 7}) {
		t.Errorf("the stop offsets are %v, want 5 and 7", got)
	}
}

func TestPartitionThatWasAddedAfterTheStopHasNoStopOffset(t *testing.T) {
	grow := metadata.CreatePartitions{Topics: []metadata.NewPartitions{{Topic: metadata.TopicRef{ID: copyA}, Count: 3}}}
	f := newMirrorFleet(t, failOverCopies(copyA), stopShard(0, 5), stopShard(1, 7), grow, stopShard(2, 9))
	if got := f.topic().StopOffset(2); got != 0 {
		t.Errorf("the stop offset is %d, want 0", got)
	}
}

func TestStopRecordsTheOldestAbortedTransactionsOnce(t *testing.T) {
	var open []metadata.AbortedTransaction
	for i := range int64(metadata.MaxAbortedTransactions + 1) {
		open = append(open, metadata.AbortedTransaction{ProducerID: i, First: ids.Offset(i)})
	}
	f := newMirrorFleet(t, failOverCopies(copyA),
		metadata.ReportMirroredShard{Broker: 1, Topic: copyA, Aborting: open[:2]},
		metadata.ReportMirroredShard{Broker: 1, Topic: copyA, Aborting: open})
	if got := f.topic().Mirror.Shards[0]; got.Stopped || !slices.Equal(got.Aborted, open[:metadata.MaxAbortedTransactions]) {
		t.Errorf("got %+v, want the oldest transactions and no stop", got)
	}
}

func withoutSchedules(c metadata.StopMirror) metadata.StopMirror {
	c.NoSchedules = true
	return c
}

func TestNoSchedulesBelongsToTheRequestThatStopsATopic(t *testing.T) {
	all, copyC := withoutSchedules(promoteCopies()), topicID(3)
	running := cutover{PromoteByMs: promotionDeadline, PromoteAll: true, NoSchedules: true}
	addC := metadata.SyncMirror{Name: "m", Topics: []metadata.SourceTopic{{
		ID: copyC, New: &metadata.NewSourceTopic{Name: "c", Starts: []ids.Offset{0}, ReplicationFactor: 1},
	}}}
	for name, tc := range map[string]struct {
		steps commands
		want  string // the topics with the flag, and "+" if later ones get it
	}{
		"failover":            {commands{withoutSchedules(failOverCopies(copyA)), failOverCopies()}, "a"},
		"after the stop":      {commands{failOverCopies(copyA), withoutSchedules(failOverCopies())}, "b"},
		"promotion":           {commands{all, completePromotion(running, copyA, copyB)}, "ab"},
		"topic joins":         {commands{all, addC}, "abc+"},
		"topic does not join": {commands{withoutSchedules(promoteCopies(copyA, copyB)), addC}, "ab"},
		"two requests":        {commands{withoutSchedules(promoteCopies(copyA)), promoteCopies(copyB)}, "a"},
		"timeout":             {commands{all, completePromotion(running), addC}, ""},
		"canceled":            {commands{all, metadata.CancelPromotion{Name: "m"}}, ""},
		"topic fails":         {commands{all, failCopy(copyA, false)}, ""},
		"replaced":            {commands{all, promoteCopies(), addC}, ""},
		"left out later":      {commands{all, withoutSchedules(promoteAllBut("a"))}, "b+"},
		"failover instead":    {commands{all, failOverCopies()}, ""},
		"deleted on the source": {
			commands{all, failCopy(copyA, true), withDeleted(completePromotion(running, copyB), copyA)}, "ab",
		},
		"mirror deleted": {commands{
			withoutSchedules(failOverCopies(copyA)), stopShard(0, 0), stopShard(1, 0),
			metadata.DeleteMirror{Name: "m", DeleteTopics: true},
		}, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			image, got := newMirrorFleet(t, tc.steps...).image, ""
			for _, topic := range image.SortedTopics() {
				if topic.Mirror != nil && topic.Mirror.NoSchedules {
					got += topic.Name
				}
			}
			if m := image.Mirror("m"); m != nil && m.Cutover.NoSchedules {
				got += "+"
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
