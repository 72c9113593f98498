package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
)

// remoteGroup is a group of a groupSource.
type remoteGroup struct {
	share   bool
	state   string // "Empty" if unset
	offsets []remoteOffset

	unlisted bool
	code     int16 // the error of a request for its offsets
	omitted  bool  // from the response to such a request
	garbled  bool  // the whole response to such a request is malformed
}

type remoteOffset struct {
	topic     string
	partition int32
	offset    int64
	code      int16
}

func ordersAt(offset int64) []remoteOffset { return []remoteOffset{{topic: "orders", offset: offset}} }

// groupSource gives a source the groups of Kafka 4: share groups, states, and many groups in one request.
type groupSource struct {
	*mirrortest.Source
	groups   map[string]remoteGroup
	listCode int16 // the error of ListGroups
}

// emptyResponse is a response that lacks its body.
type emptyResponse struct{ kmsg.Response }

func (emptyResponse) AppendTo(dst []byte) []byte { return dst }

// serveGroups must be called before the first request to source.
func serveGroups(source *mirrortest.Source) *groupSource {
	s := &groupSource{Source: source, groups: map[string]remoteGroup{}}
	s.Change(func() { s.Intercept = s.respond })
	return s
}

func (s *groupSource) set(name string, g remoteGroup) { s.Change(func() { s.groups[name] = g }) }

func (s *groupSource) respond(req kmsg.Request, next func() kmsg.Response) (resp kmsg.Response) {
	switch req := req.(type) {
	case *kmsg.ApiVersionsRequest:
		versions := next().(*kmsg.ApiVersionsResponse)
		for key, version := range map[kmsg.Key]int16{
			kmsg.ListGroups: 4, kmsg.OffsetFetch: 8, kmsg.DescribeShareGroupOffsets: 0,
		} {
			replaced := func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == key.Int16() }
			versions.ApiKeys = append(slices.DeleteFunc(versions.ApiKeys, replaced),
				kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
		resp = versions
	case *kmsg.ListGroupsRequest:
		s.Change(func() { resp = s.list(req) })
	case *kmsg.OffsetFetchRequest:
		s.Change(func() { resp = s.consumerOffsets(req) })
	case *kmsg.DescribeShareGroupOffsetsRequest:
		s.Change(func() { resp = s.shareOffsets(req) })
	case *kmsg.ShareGroupDescribeRequest:
		resp = req.ResponseKind() // the topics of the members stay unknown
	default:
		resp = next()
	}
	return resp
}

func (s *groupSource) list(req *kmsg.ListGroupsRequest) kmsg.Response {
	resp := &kmsg.ListGroupsResponse{Version: req.Version, ErrorCode: s.listCode}
	for name, g := range s.groups {
		listed := kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: "consumer", GroupState: cmp.Or(g.state, "Empty")}
		if g.share {
			listed.ProtocolType = "share"
		}
		if !g.unlisted {
			resp.Groups = append(resp.Groups, listed)
		}
	}
	return resp
}

func (s *groupSource) consumerOffsets(req *kmsg.OffsetFetchRequest) kmsg.Response {
	resp := &kmsg.OffsetFetchResponse{Version: req.Version}
	for _, r := range req.Groups {
		g := s.groups[r.Group]
		if g.share { // it has no offsets of this kind
			g = remoteGroup{}
		}
		if g.garbled {
			return emptyResponse{resp}
		}
		out := kmsg.OffsetFetchResponseGroup{Group: r.Group, ErrorCode: g.code}
		for _, o := range g.offsets {
			out.Topics = append(out.Topics, kmsg.OffsetFetchResponseGroupTopic{
				Topic: o.topic,
				Partitions: []kmsg.OffsetFetchResponseGroupTopicPartition{
					{Partition: o.partition, Offset: o.offset, ErrorCode: o.code},
				},
			})
		}
		if !g.omitted {
			resp.Groups = append(resp.Groups, out)
		}
	}
	return resp
}

func (s *groupSource) shareOffsets(req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	resp := &kmsg.DescribeShareGroupOffsetsResponse{Version: req.Version}
	for _, r := range req.Groups {
		g := s.groups[r.GroupID]
		if !g.share {
			g = remoteGroup{code: kerr.GroupIDNotFound.Code}
		}
		if g.garbled {
			return emptyResponse{resp}
		}
		out := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: r.GroupID, ErrorCode: g.code}
		for _, o := range g.offsets {
			out.Topics = append(out.Topics, kmsg.DescribeShareGroupOffsetsResponseGroupTopic{
				Topic: o.topic,
				Partitions: []kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
					{Partition: o.partition, StartOffset: o.offset, ErrorCode: o.code},
				},
			})
		}
		if !g.omitted {
			resp.Groups = append(resp.Groups, out)
		}
	}
	return resp
}

// runWithGroups runs test with the topics "orders" and "other", which have five records each.
func runWithGroups(t *testing.T, test func(*fixture, *groupSource)) {
	t.Helper()
	runFixture(t, []string{"orders", "other"}, func(f *fixture) {
		f.source.Write("orders", "a", "b", "c", "d", "e")
		f.source.Write("other", "a", "b", "c", "d", "e")
		test(f, serveGroups(f.source))
	})
}

// queuePosition returns the position that a queue has here, or -1.
func (f *fixture) queuePosition(name, topic string) int64 {
	f.t.Helper()
	info, err := f.opts.Queues.Describe(f.t.Context(), f.topic(topic).Shard(0), name)
	testutil.Must(f.t, err)
	return int64(info.Position)
}

// positionInOrders returns the position that a share group or a consumer group has here, or -1.
func (f *fixture) positionInOrders(name string, isShare bool) int64 {
	f.t.Helper()
	if isShare {
		return f.queuePosition(name, "orders")
	}
	return f.offset(name, "orders")
}

func (f *fixture) joinShareGroup(name string, topics ...string) {
	f.t.Helper()
	done := make(chan error, 1)
	f.opts.Groups.ShareHeartbeat(&groups.ShareHeartbeatRequest{Key: f.groupKey(name), Heartbeat: share.Heartbeat{
		Profile: share.Profile{ID: "member", Topics: topics}, MayRead: func(ids.TopicID) bool { return true },
	}}, func(r groups.ConsumerHeartbeatResult) { done <- r.Err })
	testutil.Must(f.t, <-done)
}

// useQueue moves a queue while the mirror excludes it, after which the mirror must leave it alone.
func (f *fixture) useQueue(name, topic string, to ids.Offset) {
	f.t.Helper()
	selecting, excluding := *f.mirror(), *f.mirror()
	excluding.ExcludeGroups = []string{name}
	f.propose(metadata.PutMirror{Mirror: excluding})
	f.wait(0)
	_, err := f.opts.Queues.Seek(f.t.Context(), f.topic(topic).Shard(0), name, "", to)
	testutil.Must(f.t, err)
	f.propose(metadata.PutMirror{Mirror: selecting})
}

// isReported reports whether the status has an error about a group.
func (f *fixture) isReported(group string) bool {
	return slices.ContainsFunc(f.describe().Offsets.Errors, func(text string) bool {
		return strings.Contains(text, strconv.Quote(group))
	})
}

func TestCopiedPositionChangesOnlyAfterASoundResponse(t *testing.T) {
	besideOrders := func(code int16) []remoteOffset {
		return append(ordersAt(2), remoteOffset{topic: "foreign", offset: -1, code: code})
	}
	// Each group has been copied at offset 1 before.
	cases := map[string]struct {
		group    remoteGroup
		want     int64
		reported bool
	}{
		"advanced":      {group: remoteGroup{offsets: ordersAt(2)}, want: 2},
		"rewound":       {group: remoteGroup{offsets: ordersAt(0)}, want: 0},
		"unlisted":      {group: remoteGroup{offsets: ordersAt(2), unlisted: true}, want: 2},
		"unknown topic": {group: remoteGroup{offsets: besideOrders(kerr.UnknownTopicOrPartition.Code)}, want: 2},
		"hidden topic":  {group: remoteGroup{offsets: besideOrders(kerr.TopicAuthorizationFailed.Code)}, want: 2},
		"no offset":     {group: remoteGroup{offsets: ordersAt(-1)}, want: -1},
		"deleted":       {group: remoteGroup{code: kerr.GroupIDNotFound.Code, unlisted: true}, want: -1},

		"failed partition":   {remoteGroup{offsets: besideOrders(kerr.UnknownServerError.Code)}, 1, true},
		"failed":             {remoteGroup{code: kerr.UnknownServerError.Code}, 1, true},
		"denied":             {remoteGroup{code: kerr.GroupAuthorizationFailed.Code, unlisted: true}, 1, true},
		"omitted":            {remoteGroup{omitted: true}, 1, true},
		"negative offset":    {remoteGroup{offsets: ordersAt(-2)}, 1, true},
		"negative partition": {remoteGroup{offsets: []remoteOffset{{topic: "orders", partition: -1}}}, 1, true},
	}
	for _, isShare := range []bool{false, true} {
		runWithGroups(t, func(f *fixture, source *groupSource) {
			for name := range cases {
				source.set(name, remoteGroup{share: isShare, offsets: ordersAt(1)})
			}
			f.start()
			for name, c := range cases {
				c.group.share = isShare
				source.set(name, c.group)
			}
			f.wait(trackInterval)
			for name, c := range cases {
				got, reported := f.positionInOrders(name, isShare), f.isReported(name)
				if got != c.want || reported != c.reported {
					t.Errorf("%s (share: %t): the group would start at %d, and is reported: %t; want %d and %t",
						name, isShare, got, reported, c.want, c.reported)
				}
			}
		})
	}
}

func TestGroupThatSpoilsAResponseHoldsBackNoOther(t *testing.T) {
	for _, bad := range []remoteGroup{
		{garbled: true}, {share: true, garbled: true}, {share: true, code: kerr.GroupAuthorizationFailed.Code},
	} {
		runWithGroups(t, func(f *fixture, source *groupSource) {
			source.set("bad", bad)
			source.set("good", remoteGroup{share: bad.share, offsets: ordersAt(2)})
			f.start()
			f.wait(trackInterval)
			if got := f.positionInOrders("good", bad.share); got != 2 || !f.isReported("bad") {
				t.Errorf("beside %+v, a group is at %d, want 2; the status is %+v", bad, got, f.describe().Offsets)
			}
		})
	}
}

// The groups that are read again share one timeout, which a group with a stalled coordinator would use up.
func TestGroupThatTimesOutAloneLeavesTimeToReadOthersAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names, found := []string{"stalled"}, map[string]*sourceGroup{}
		for i := range groupsPerRequest {
			names = append(names, fmt.Sprint("g", i))
		}
		names = append(names, "garbled", "good") // these are in a later request than the stalled one
		for _, name := range names {
			found[name] = &sourceGroup{}
		}
		read := func(ctx context.Context, _ *kadm.Client, chunk []string, _ map[string]*sourceGroup) []string {
			var failed []string
			err := ctx.Err()
			if slices.Contains(chunk, "garbled") {
				err = errMalformedOffsets
			}
			for _, name := range chunk {
				found[name].err = err
				if name == "stalled" {
					<-ctx.Done()
					found[name].err = ctx.Err()
				}
				if found[name].err != nil {
					failed = append(failed, name)
				}
			}
			return failed
		}
		readInChunks(t.Context(), new(pace.Clock), nil, names, found, read)
		for name, g := range found {
			if faulty := name == "stalled" || name == "garbled"; (g.err != nil) != faulty {
				t.Errorf("group %s has the error %v, but exactly the faulty groups must have one", name, g.err)
			}
		}
	})
}

func TestManyGroupsOfADistantSourceAreReadInTime(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		for i := range 30 {
			source.set(fmt.Sprint("g", i), remoteGroup{offsets: ordersAt(1)})
			source.set(fmt.Sprint("just deleted ", i), remoteGroup{code: kerr.GroupIDNotFound.Code})
		}
		source.Change(func() {
			source.Intercept = func(req kmsg.Request, next func() kmsg.Response) kmsg.Response {
				if req.Key() == kmsg.OffsetFetch.Int16() {
					time.Sleep(500 * time.Millisecond)
				}
				return source.respond(req, next)
			}
		})
		f.start()
		f.wait(2 * trackInterval)
		if got := f.describe().Offsets; got.Groups != 30 || len(got.Errors) != 0 {
			t.Errorf("%d of 30 groups are copied, with the errors %q", got.Groups, got.Errors)
		}
	})
}

func TestNoOffsetsApplyWhileTheSourceCannotListAnyGroup(t *testing.T) {
	for _, failure := range []*kerr.Error{kerr.UnknownServerError, kerr.ClusterAuthorizationFailed} {
		runWithGroups(t, func(f *fixture, source *groupSource) {
			source.set("g", remoteGroup{offsets: ordersAt(2)})
			source.Change(func() { source.listCode = failure.Code })
			f.start()
			if got := f.describe().Offsets; got.AgeMillis != nil || !strings.Contains(got.DelayedBy, "cannot list") {
				t.Errorf("%s: the offsets count as copied although no group is known: %+v", failure.Message, got)
			}
			source.Change(func() { source.listCode = 0 })
			f.wait(trackInterval)
			if got := f.offset("g", "orders"); got != 2 {
				t.Errorf("the group is at %d after the source has recovered", got)
			}
		})
	}
}

// Only the list reveals that a group is a share group. Read as a consumer group, it seems to have no offsets.
func TestGroupWaitsWhileOnlyItsOwnCoordinatorCannotListGroups(t *testing.T) {
	runWithGroups(t, func(f *fixture, first *groupSource) {
		second := serveGroups(mirrortest.StartSource(f.t))
		var brokers []kmsg.MetadataResponseBroker
		for i, s := range []*groupSource{first, second} {
			addr := netip.MustParseAddrPort(s.Addr)
			brokers = append(brokers,
				kmsg.MetadataResponseBroker{NodeID: int32(i), Host: addr.Addr().String(), Port: int32(addr.Port())})
		}
		asOneCluster := func(s *groupSource) {
			s.Intercept = func(req kmsg.Request, next func() kmsg.Response) kmsg.Response {
				resp := s.respond(req, next)
				switch resp := resp.(type) {
				case *kmsg.MetadataResponse:
					resp.Brokers = brokers
				case *kmsg.FindCoordinatorResponse:
					b := brokers[0]
					if req.(*kmsg.FindCoordinatorRequest).CoordinatorKey == "workers" {
						b = brokers[1]
					}
					resp.NodeID, resp.Host, resp.Port = b.NodeID, b.Host, b.Port
				}
				return resp
			}
		}
		first.Change(func() { asOneCluster(first) })
		second.Change(func() {
			asOneCluster(second)
			second.Topics, second.listCode = first.Topics, kerr.UnknownServerError.Code // the topics no longer change
		})
		first.set("g", remoteGroup{offsets: ordersAt(2)})
		second.set("workers", remoteGroup{share: true, offsets: ordersAt(3)})
		f.start()
		waits := func(group string) bool {
			return mustWait(f.t, f.opts.Gate.Admit(f.topic("orders").ID, group, "", false))
		}
		waits("workers")
		waits("new")
		f.wait(trackInterval)
		if !waits("workers") {
			t.Error("the share group starts without its position")
		}
		if got := f.offset("g", "orders"); got != 2 || waits("new") {
			t.Errorf("the groups of the other coordinator are held back: %+v", f.describe().Offsets)
		}
		second.Change(func() { second.listCode = 0 })
		f.wait(trackInterval)
		if got := f.queuePosition("workers", "orders"); got != 3 || waits("workers") {
			t.Errorf("after the recovery, the share group is at %d: %+v", got, f.describe().Offsets)
		}
	})
}

func TestOnlyGroupsWithMembersCountAsRunningOnTheSource(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		for _, state := range []string{"Stable", "PreparingRebalance", "Empty", "Dead"} {
			source.set(state, remoteGroup{state: state, offsets: ordersAt(1)})
		}
		source.set("unlisted", remoteGroup{unlisted: true, offsets: ordersAt(1)})
		f.start(func(m *metadata.Mirror) { m.Groups = []string{".*", "unlisted"} })
		if got := f.describe().Offsets.OnSource; !slices.Equal(got, []string{"PreparingRebalance", "Stable"}) {
			t.Errorf("the operator is told that %q have yet to move", got)
		}
	})
}

func TestGroupOfAnOldKafkaCountsAsRunningOnlyIfItHasMembers(t *testing.T) {
	runFixture(t, []string{"orders"}, func(f *fixture) {
		f.start()
		f.source.Commit("idle", "orders", 0)
		f.source.Commit("running", "orders", 0)
		f.source.Change(func() { f.source.Members = map[string][]string{"running": {"orders"}} })
		f.wait(trackInterval)
		if got := f.describe().Offsets.OnSource; !slices.Equal(got, []string{"running"}) {
			t.Errorf("the operator is told that %q have yet to move", got)
		}
	})
}

func TestShareGroupFollowsTheSourceWhileItHasMembersHere(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		source.set("g", remoteGroup{share: true, state: "Stable", offsets: ordersAt(1)})
		f.start()
		// Kafka's tools find the queues through the group.
		if got, err := f.opts.Groups.ShareTopics(f.groupKey("g")); !slices.Equal(got, []ids.TopicID{f.topic("orders").ID}) {
			t.Errorf("the group has the topics %v, %v", got, err)
		}
		if got := f.describe().Offsets; got.Groups != 1 || len(got.OnBoth)+len(got.Local) != 0 {
			t.Errorf("before a member has joined here, the status is %+v", got)
		}

		f.joinShareGroup("g", "orders")
		f.useQueue("g", "orders", 2)
		source.set("g", remoteGroup{
			share: true, state: "Stable", offsets: append(ordersAt(4), remoteOffset{topic: "other", offset: 3}),
		})
		f.wait(trackInterval)
		if used, unused := f.queuePosition("g", "orders"), f.queuePosition("g", "other"); used != 2 || unused != 3 {
			t.Errorf("the queue that is used here is at %d, want 2; the other is at %d, want 3", used, unused)
		}
		if got := f.describe().Offsets; len(got.OnBoth) != 1 || len(got.Local) != 1 || len(got.Errors) != 0 {
			t.Errorf("the status must report the members and the position here, and no error: %+v", got)
		}
	})
}

func TestGroupIsNotCopiedOntoANamesakeOfTheOtherKind(t *testing.T) {
	for _, wasShare := range []bool{false, true} {
		runWithGroups(t, func(f *fixture, source *groupSource) {
			source.set("g", remoteGroup{share: wasShare, offsets: ordersAt(1)})
			source.set("denied", remoteGroup{code: kerr.GroupAuthorizationFailed.Code})
			f.start()
			source.set("g", remoteGroup{share: !wasShare, offsets: ordersAt(2)})
			f.wait(trackInterval)
			got := f.describe().Offsets.Errors
			if len(got) != 2 || !strings.Contains(got[0], "permission Describe") || strings.Contains(got[0], "group delete") ||
				!strings.Contains(got[1], "group delete") {
				t.Errorf("each group needs its own remedy: %q", got)
			}
			if got := f.positionInOrders("g", wasShare); got != 1 {
				t.Errorf("the group here has moved to %d", got)
			}
		})
	}
}

func TestShareGroupIsNotMovedDuringAnOperatorsChange(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		source.set("g", remoteGroup{share: true, offsets: ordersAt(1)})
		f.start()
		duringChange := func(offsets []remoteOffset) {
			testutil.Must(f.t, f.opts.Groups.ChangeShare(&groups.ShareChange{
				Key: f.groupKey("g"), Kind: groups.SeekQueues, Apply: func([]ids.TopicID) error {
					source.set("g", remoteGroup{share: true, offsets: offsets})
					f.wait(trackInterval)
					return nil
				},
			}))
		}
		duringChange(ordersAt(2))
		if got := f.queuePosition("g", "orders"); got != 2 {
			t.Errorf("a queue that the group already has is at %d, want 2", got)
		}
		duringChange(append(ordersAt(2), remoteOffset{topic: "other", offset: 3}))
		if got := f.queuePosition("g", "other"); got != -1 || !f.isReported("g") {
			t.Errorf("a queue was created at %d that Kafka's tools cannot find: %+v", got, f.describe().Offsets)
		}
		duringChange(nil)
		if !f.isReported("g") {
			t.Error("the status hides that the group could not be deleted")
		}
	})
}

func TestShareGroupThatTheSourceDeletesKeepsOnlyWhatIsUsedHere(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		source.set("used", remoteGroup{share: true, offsets: ordersAt(1)})
		source.set("unused", remoteGroup{share: true, offsets: ordersAt(1)})
		f.start()
		f.useQueue("used", "orders", 2)
		source.Change(func() { clear(source.groups) })
		f.wait(trackInterval)
		for name, want := range map[string]int64{"used": 2, "unused": -1} {
			topics, _ := f.opts.Groups.ShareTopics(f.groupKey(name))
			if got := f.queuePosition(name, "orders"); got != want || (len(topics) > 0) != (want >= 0) {
				t.Errorf("the queue %q is at %d, want %d; its group has the topics %v", name, got, want, topics)
			}
		}
	})
}

// A reading may apply long after the groups here were listed. An error would delay a promotion.
func TestDeletionOfAShareGroupToleratesChangesSinceTheReading(t *testing.T) {
	runWithGroups(t, func(f *fixture, _ *groupSource) {
		f.start()
		f.joinShareGroup("joined", "orders")
		deletedTopic := ids.NewTopicID()
		for _, name := range []string{"joined", "deleted"} {
			key := f.groupKey(name)
			if _, err := f.service.serveCopyGroup(f.t.Context(), "", copiedGroup{
				Tenant: key.Tenant, Incarnation: key.Incarnation, Group: name, Share: true,
				Complete: []ids.TopicID{deletedTopic, f.topic("orders").ID},
			}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestShareGroupKeepsItsTopicUntilTheQueuesAreDeleted(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		source.set("g", remoteGroup{share: true, offsets: ordersAt(1)})
		f.start()
		f.stop()
		f.opts.Queues.RPC = rpc.NewEndpoint("n1", nil) // it serves no queues, like a leader that is restarting
		f.start()
		key := f.groupKey("g")
		_, err := f.service.serveCopyGroup(f.t.Context(), "", copiedGroup{
			Tenant: key.Tenant, Incarnation: key.Incarnation, Group: "g", Share: true,
			Complete: []ids.TopicID{f.topic("orders").ID},
		})
		if topics, _ := f.opts.Groups.ShareTopics(key); errcode.Of(err) != errcode.NotLeader || len(topics) != 1 {
			t.Errorf("got %v and the topics %v: the deletion would never be repeated", err, topics)
		}
	})
}

func TestNodeWithoutAKafkaListenerCopiesQueuesAndReportsGroups(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		f.opts.Groups = nil
		source.set("g", remoteGroup{offsets: ordersAt(1)})
		f.setSourceQueues("orders", "all", map[string]string{"q": "2"})
		f.setSourceQueues("other", "all", nil)
		f.start()
		f.wait(trackInterval)
		if got := f.queuePosition("q", "orders"); got != 2 || f.isReported("q") || !f.isReported("g") {
			t.Errorf("the queue is at %d, want 2, and only the group has an error: %+v", got, f.describe().Offsets)
		}
	})
}

func TestOffsetsAreCopiedToATenantThatWasCreatedAgain(t *testing.T) {
	runWithGroups(t, func(f *fixture, source *groupSource) {
		f.meta.edit(func(b *metadata.Builder) {
			tenant := *b.Current().Tenant(testTenant)
			tenant.Incarnation = 3
			b.PutTenant(tenant)
		})
		source.set("g", remoteGroup{offsets: ordersAt(2)})
		f.start()
		if got := f.offset("g", "orders"); got != 2 {
			t.Errorf("the tenant's group is at %d, want 2", got)
		}
		// A tracker may outlive its tenant for a moment.
		got := f.opts.collectCopied(f.t.Context(), &metadata.Mirror{Name: "old", Tenant: "deleted"})
		if len(got.groups) != 0 {
			t.Errorf("a deleted tenant has the groups %v", got.groups)
		}
	})
}

func TestCopiedGroupsAreMergedFromAllNodes(t *testing.T) {
	mirroring, other := ids.TopicID{1}, ids.TopicID{2}
	promoted, foreign, deleted := ids.TopicID{3}, ids.TopicID{4}, ids.TopicID{5}
	only := func(id ids.TopicID) []ids.TopicID { return []ids.TopicID{id} }
	type reply struct {
		groups []groups.CopiedGroup
		err    error
	}
	replies := []reply{
		{groups: []groups.CopiedGroup{
			{Name: "share", Share: true, Topics: only(mirroring)},
			{Name: "consumer", Topics: only(mirroring)},
			{Name: "promoted", Topics: only(promoted)},
			{Name: "foreign", Topics: only(foreign)},
			{Name: "deleted", Topics: only(deleted)},
		}},
		{groups: []groups.CopiedGroup{{Name: "share", Queues: only(other)}, {Name: "queue", Queues: only(other)}}},
	}
	runFixture(t, nil, func(f *fixture) {
		f.meta.edit(func(b *metadata.Builder) {
			for id, copied := range map[ids.TopicID]*metadata.MirroredTopic{
				mirroring: {Name: testMirror}, other: {Name: testMirror}, foreign: {Name: "another"},
				promoted: {Name: testMirror, State: metadata.MirrorStopped},
			} {
				testutil.Must(f.t, b.PutTopic(&metadata.Topic{
					ID: id, Tenant: testTenant, Namespace: ids.DefaultNamespace, Name: fmt.Sprint("t", id[0]), Mirror: copied,
				}))
			}
		})
		for _, failing := range []bool{false, true} {
			for range 2 { // the order of the replies must not matter
				arriving := slices.Clone(replies)
				if failing {
					arriving = slices.Insert(arriving, 1, reply{err: errors.New("test: loading")})
				}
				var calls atomic.Int64
				stop := copiedGroupsMethod.Handle(f.opts.RPC,
					func(context.Context, ids.NodeID, tenantRef) ([]groups.CopiedGroup, error) {
						i := calls.Add(1) - 1
						time.Sleep(time.Duration(i) * time.Millisecond)
						return arriving[i].groups, arriving[i].err
					})
				f.opts.Nodes = func() []rpc.Target { return slices.Repeat([]rpc.Target{f.opts.RPC.Self()}, len(arriving)) }
				got := f.opts.collectCopied(f.t.Context(), &metadata.Mirror{Name: testMirror, Tenant: testTenant})
				stop()
				if names := slices.Sorted(maps.Keys(got.groups)); !slices.Equal(names, []string{"consumer", "queue", "share"}) {
					t.Errorf("got %q, want the groups of the topics that the mirror copies", names)
				}
				if g := got.groups["share"]; !g.Share || len(g.Topics) != 1 || len(g.Queues) != 1 || got.groups["queue"].Share {
					t.Errorf("a group would be read as the wrong kind, or lose a topic: %+v", got.groups)
				}
				if got.incomplete != failing {
					t.Errorf("incomplete is %t, want %t: it protects the records of unknown groups", got.incomplete, failing)
				}
				slices.Reverse(replies)
			}
		}
	})
}

func TestQueuesOfAWideTopicAreNotAllMovedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		proceed, s := make(chan struct{}), new(Service)
		s.opts.Queues.Image = func() *metadata.Image { // each call begins by looking up the leader
			calls.Add(1)
			<-proceed
			return metadata.NewImage(nil)
		}
		go func() { _, _ = s.followQueues(t.Context(), "g", make([]copiedOffset, 1000)) }()
		synctest.Wait()
		if n := calls.Load(); n == 0 || n > 100 {
			t.Errorf("%d calls are in flight for one group", n)
		}
		close(proceed)
	})
}
