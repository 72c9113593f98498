package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

// fakeShards has the offsets 2 to 9 in every shard, and the queues that a test gives it.
type fakeShards struct {
	mu      sync.Mutex
	queues  map[int32][]action.QueueState
	down    map[int32]bool
	failing bool // changes fail
	applied map[int32]action.ShardChange
}

func (f *fakeShards) Inspect(_ context.Context, q action.ShardQuery) (action.ShardState, error) {
	if f.down[q.Shard.Partition] {
		return action.ShardState{}, errcode.New(errcode.NoLeader, "no leader")
	}
	s := action.ShardState{Start: 2, End: 10, Requested: ids.Offset(q.Position.Value), Queues: f.queues[q.Shard.Partition]}
	if q.Position.Kind == apitypes.PositionLatest {
		s.Requested = s.End
	}
	s.Offset = min(max(s.Requested, s.Start), s.End)
	s.Records.Count = int64(s.Offset - s.Start)
	return s, nil
}

func (f *fakeShards) Apply(_ context.Context, change action.ShardChange) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failing {
		return errcode.New(errcode.QuorumTimeout, "no majority")
	}
	f.applied[change.Shard.Partition] = change
	return nil
}

const actionStream = "/v1/tenants/acme/namespaces/ns/streams/s"

// actionFixture has the durable stream ns.s with two shards.
type actionFixture struct {
	*fixture
	shards *fakeShards
	admin  string
}

func newActionFixture(t *testing.T, change ...func(*Options)) actionFixture {
	shards := &fakeShards{queues: map[int32][]action.QueueState{}, down: map[int32]bool{}, applied: map[int32]action.ShardChange{}}
	r := actionFixture{fixture: newFixture(t, append(change, func(o *Options) { o.Shards = shards })...), shards: shards}
	r.admin = r.adminToken(acme)
	r.create()
	return r
}

func (r actionFixture) create() {
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/namespaces/ns/topics", r.admin, `{"stream":"s","shards":2}`)
}

func (r actionFixture) setQueue(partition int32, q action.QueueState) {
	q.Group = "g"
	r.shards.queues[partition] = []action.QueueState{q}
}

// preview checks that the summary of a dry run ends with want, and returns the request that confirms it.
func (r actionFixture) preview(path, token, body, want string) string {
	r.t.Helper()
	res := r.expect(http.StatusOK, http.MethodPost, path+"?dry_run=true", token, body)
	if summary, _ := res.body["summary"].(string); !strings.Contains(summary+"$", want) || len(r.shards.applied) > 0 {
		r.t.Errorf("%s: got %q and the changes %v, want %q", body, summary, r.shards.applied, want)
	}
	text, err := json.Marshal(res.body["request"])
	testutil.Must(r.t, err)
	return string(text)
}

// rejects checks that an action fails with a text, and changes no shard.
func (r actionFixture) rejects(status int, path, token, body, want string) {
	r.t.Helper()
	if res := r.expect(status, http.MethodPost, path, token, body); !strings.Contains(res.text, want) || len(r.shards.applied) > 0 {
		r.t.Errorf("%s: got %s and the changes %v, want %q", body, res, r.shards.applied, want)
	}
}

// wantApplied checks the kind and the offset of each shard's change, and forgets the changes.
func (r actionFixture) wantApplied(kind action.ShardChangeKind, want map[int32]ids.Offset) {
	r.t.Helper()
	got := map[int32]ids.Offset{}
	for p, change := range r.shards.applied {
		if got[p] = change.Offset; change.Kind != kind {
			r.t.Errorf("got %+v, want the kind %d", change, kind)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		r.t.Error(diff)
	}
	clear(r.shards.applied)
}

func TestActionsRejectARecreatedTopic(t *testing.T) {
	for name, body := range map[string]string{
		"trim": `{"position":{"kind":"latest"}}`, "delete": `{}`, "change": `{"configs":{"set":{"retention.ms":"1"}}}`,
		"seek-queue": `{"group":"g","position":{"kind":"latest"}}`, "delete-queue": `{"group":"g","force":true}`,
	} {
		t.Run(name, func(t *testing.T) {
			r, path := newActionFixture(t), actionStream+"/"+name
			r.setQueue(0, action.QueueState{})
			confirmed := r.preview(path, r.admin, body, "ns.s")
			r.expect(http.StatusNoContent, http.MethodDelete, actionStream, r.admin, "")
			r.create()
			r.rejects(http.StatusConflict, path, r.admin, confirmed, "created again")
			r.rejects(http.StatusBadRequest, path, r.admin, strings.Replace(confirmed, `"topic_id":"`, `"topic_id":"x`, 1), "UUID")
			r.expect(http.StatusOK, http.MethodPost, path, r.admin, r.preview(path, r.admin, body, "ns.s"))
		})
	}
}

func TestTrimDeletesNoMoreThanWasConfirmed(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/trim"
	const body = `{"position":{"kind":"offset","value":5},"offsets":{"1":1}}`
	r.setQueue(0, action.QueueState{Unfinished: 2, DeadLetters: 1})
	confirmed := r.preview(path, r.admin, body, "permanently delete 3 records from ns.s (offsets 2 to 4 of partition 0), "+
		"including up to 2 unfinished jobs and 1 dead letter$")
	r.rejects(http.StatusConflict, path, r.admin, body, "more than was confirmed")
	r.setQueue(0, action.QueueState{Unfinished: 3})
	r.rejects(http.StatusConflict, path, r.admin, confirmed, "up to 3 unfinished jobs")
	r.setQueue(0, action.QueueState{Unfinished: 2})
	r.shards.down[1] = true
	r.rejects(http.StatusServiceUnavailable, path, r.admin, body, "partition 1 of ns.s is unavailable")
	r.shards.failing = true
	r.rejects(http.StatusServiceUnavailable, path, r.admin, confirmed, "complete on 0 of 1")
	r.shards.failing = false
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, confirmed)
	r.wantApplied(action.ShardTrim, map[int32]ids.Offset{0: 5})
}

func TestTrimRejectsInvalidPositions(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/trim"
	for body, want := range map[string]string{
		`{}`:                                       "position or offsets",
		`{"partitions":[0],"offsets":{"1":3}}`:     "requires position",
		`{"offsets":{"0":11}}`:                     "ends at offset 10",
		`{"offsets":{"0":-1}}`:                     "negative",
		`{"position":{"kind":"shift"}}`:            "shift",
		`{"position":{"kind":"end"}}`:              "kind",
		`{"position":{"kind":"latest","value":3}}`: "no value",
	} {
		r.rejects(http.StatusBadRequest, path, r.admin, body, want)
	}
	r.rejects(http.StatusNotFound, path, r.admin, `{"offsets":{"2":3}}`, "no partition 2")
	r.rejects(http.StatusNotFound, path, r.admin, `{"offsets":{"-1":3}}`, "no partition -1")
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, r.preview(path, r.admin, `{"offsets":{"0":2}}`, "delete nothing"))
	r.expect(http.StatusOK, http.MethodPatch, actionStream+"/configs", r.admin, `{"set":{"cleanup.policy":"compact"}}`)
	r.rejects(http.StatusConflict, path, r.admin, `{"offsets":{"0":10}}`, "compacted")
	r.expect(http.StatusOK, http.MethodPatch, actionStream+"/configs", r.admin, `{"set":{"cleanup.policy":"compact,delete"}}`)
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, `{"offsets":{"0":10}}`)
	r.wantApplied(action.ShardTrim, map[int32]ids.Offset{0: 10})
}

func TestPreviewHidesTheDepthOfAQueueThatTheCallerMayNotView(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/delete"
	byACL := r.token(acme, "kafka.delete:kafka-topic:acme/ns.s")
	r.setQueue(0, action.QueueState{DeadLetters: 4})
	r.preview(path, byACL, `{}`, "(16 records)$")
	r.setQueue(1, action.QueueState{Unfinished: 7})
	r.preview(path, byACL, `{}`, "including an unknown number of unfinished jobs$")
	r.preview(path, r.admin, `{}`, "including up to 7 unfinished jobs and 4 dead letters$")
	r.preview(path, r.token(acme, "kafka.delete:kafka-topic:acme/ns.s", "node.manage:cluster:*"), `{}`, "an unknown number")
	r.setQueue(0, action.QueueState{Unfinished: 1})
	r.preview(path, byACL, `{}`, "including an unknown number of unfinished jobs$")
	consumer := r.token(acme, "group.consume:stream:acme/ns/s")
	r.rejects(http.StatusForbidden, actionStream+"/delete-queue", consumer, `{"group":"g"}`, "group.manage")
	r.rejects(http.StatusNotFound, actionStream+"x/delete", r.admin, `{}`, "")
	r.putPolicy(auth.AllUsers, "deny kafka.describe", "kafka-group:acme/g")
	r.preview(path, r.admin, `{}`, "including an unknown number of unfinished jobs$")
	r.rejects(http.StatusForbidden, actionStream+"/delete-queue", r.admin, `{"group":"g"}`, "an ACL denies")
	r.putPolicy(auth.AllUsers, "deny kafka.delete", "kafka-topic:acme/ns.s")
	r.rejects(http.StatusForbidden, path, r.admin, `{}`, "an ACL denies")
}

func TestTopicWithAnOfflinePartitionIsDeletedOnlyAfterAPreview(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/delete"
	healthy := r.preview(path, r.admin, `{}`, "(16 records)$")
	r.shards.down[1] = true
	r.rejects(http.StatusConflict, path, r.admin, healthy, "unknown number")
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, r.preview(path, r.admin, `{}`, "unknown number"))
	r.expect(http.StatusNotFound, http.MethodGet, actionStream, r.admin, "")
}

func TestChangeIsGuardedIfItEndangersJobs(t *testing.T) {
	const jobBytes = "felix.retention.jobs.bytes"
	for _, c := range []struct {
		before, change string
		endangers      bool
	}{
		{``, `"retention.ms":"1000"`, true},
		{``, `"retention.ms":"9000000000"`, true}, // only the built-in retention keeps jobs
		{``, `"retention.ms":"1000","` + jobBytes + `":"-1"`, false},
		{``, `"retention.ms":"-1"`, false},
		{``, `"` + jobBytes + `":"5"`, true},
		{``, `"retention.bytes":"5"`, true},
		{``, `"cleanup.policy":"compact"`, true},
		{``, `"max.message.bytes":"5000"`, false},
		{`"retention.ms":"1000"`, `"retention.ms":"2000"`, false},
		{`"retention.ms":"2000"`, `"retention.ms":"1000"`, true},
		{`"retention.ms":"-1"`, `"retention.ms":"1000"`, true},
		{`"retention.ms":"-1"`, `"` + jobBytes + `":"5"`, false},
		{`"retention.bytes":"5"`, `"retention.bytes":"-1"`, false},
		{`"cleanup.policy":"compact"`, `"retention.bytes":"5"`, false},
		{`"cleanup.policy":"compact"`, `"cleanup.policy":"compact,delete"`, true},
	} {
		r, path := newActionFixture(t), actionStream+"/change"
		r.expect(http.StatusOK, http.MethodPatch, actionStream+"/configs", r.admin, `{"set":{`+c.before+`}}`)
		r.setQueue(1, action.QueueState{Unfinished: 3})
		body, want := `{"configs":{"set":{`+c.change+`}}}`, "change ns.s"
		if c.endangers {
			want = "up to 3 unfinished jobs of ns.s"
			r.rejects(http.StatusConflict, path, r.admin, body, want)
		} else if res := r.do(http.MethodPost, path+"?dry_run=true", r.admin, body); strings.Contains(res.text, "job of") ||
			strings.Contains(res.text, "jobs of") {
			t.Errorf("%s after %s: got %s", c.change, c.before, res)
		}
		confirmed := r.preview(path, r.admin, body, want)
		r.setQueue(1, action.QueueState{Unfinished: 4}) // producers keep running
		r.expect(http.StatusOK, http.MethodPost, path, r.admin, confirmed)
		if name, _, _ := strings.Cut(c.change, ","); !strings.Contains(r.do(http.MethodGet, actionStream+"/configs", r.admin, "").text, name) {
			t.Errorf("%s was not applied", c.change)
		}
	}
}

func TestChangeDeletesNoMoreRecordsThanWereConfirmed(t *testing.T) {
	for path, name := range map[string]string{actionStream + "/change": "retention.ms", "/v1/topic-defaults/change": "log.retention.ms"} {
		r := newActionFixture(t)
		token := map[bool]string{true: r.admin, false: r.operatorToken()}[name == "retention.ms"]
		body := `{"configs":{"set":{"` + name + `":"1"}}`
		r.rejects(http.StatusConflict, path, token, body+`,"max_records":15}`, "up to 16 records of ns.s")
		confirmed := r.preview(path, token, body+"}", "up to 16 records of ns.s")
		r.shards.down[1] = true
		r.rejects(http.StatusConflict, path, token, strings.Replace(confirmed, "{", `{"unfinished_jobs":-1,`, 1),
			"an unknown number of records")
		r.shards.down[1] = false
		r.expect(http.StatusOK, http.MethodPost, path, token, confirmed)
	}
}

func TestChangeOfSettingsIsGuardedAndRequiresStreamManage(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/change"
	const body = `{"settings":{"retention":{"max_age_seconds":1}}}`
	byACL := r.token(acme, "kafka.alter_configs:kafka-topic:acme/ns.s")
	r.preview(path, byACL, `{"configs":{"set":{"retention.ms":"1"}}}`, "up to 16 records of ns.s$")
	r.rejects(http.StatusForbidden, path, byACL, body, "stream.manage")
	r.rejects(http.StatusBadRequest, path, r.admin, `{}`, "exactly one")
	r.rejects(http.StatusBadRequest, path+"?dry_run=true", r.admin, `{"configs":{"set":{"retention.ms":"soon"}}}`, "soon")
	r.shards.down[0] = true
	r.rejects(http.StatusConflict, path, r.admin, body, "unavailable partitions")
}

func TestPreviewDoesNotRevealAHiddenRetention(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/change"
	const longer = `{"configs":{"set":{"retention.ms":"2000"}}}`
	r.expect(http.StatusOK, http.MethodPatch, actionStream+"/configs", r.admin, `{"set":{"retention.ms":"1000"}}`)
	r.setQueue(0, action.QueueState{Unfinished: 3})
	r.preview(path, r.admin, longer, "change ns.s$")
	r.putPolicy(auth.AllUsers, "deny kafka.describe_configs", "kafka-topic:acme/ns.s")
	r.preview(path, r.admin, longer, "up to 16 records of ns.s, and up to 3 unfinished jobs")
	for _, limit := range []string{`"max_age_seconds":9000000`, `"max_size_bytes":1`} {
		r.preview(path, r.admin, `{"settings":{"retention":{`+limit+`}}}`, "up to 16 records")
	}
	r.preview(path, r.admin, `{"configs":{"set":{"max.message.bytes":"2000"}}}`, "change ns.s$")
}

func TestChangeOfDefaultsCountsTheJobsOfEveryTenant(t *testing.T) {
	r, path := newActionFixture(t), "/v1/topic-defaults/change"
	const body = `{"configs":{"set":{"log.retention.hours":"1"}}}`
	r.setQueue(0, action.QueueState{Unfinished: 3})
	r.rejects(http.StatusConflict, path, r.operatorToken(), body, "up to 3 unfinished jobs of ns.s in tenant acme")
	r.expect(http.StatusOK, http.MethodPost, path, r.operatorToken(), r.preview(path, r.operatorToken(), body, "3 unfinished"))
	if got := r.c.Image().Topic(acme, "ns", "s").Config.RetentionMs; got != 3_600_000 {
		t.Errorf("retention.ms is %d", got)
	}
}

func TestSeekSkipsAndRepeatsNoMoreThanWasConfirmed(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/seek-queue"
	shown := action.QueueState{Unfinished: 4, Redriven: 2, Delayed: 1, Finished: 3}
	r.setQueue(0, shown)
	confirmed := r.preview(path, r.admin, `{"group":"g","position":{"kind":"offset","value":99},"partitions":[0]}`,
		`move queue group "g" of ns.s to 0:10, skipping up to 4 unfinished jobs, dropping 1 delayed job that is not due `+
			`yet, returning 2 redriven jobs to the dead letters, delivering up to 3 finished jobs again$`)
	r.rejects(http.StatusConflict, path, r.admin, `{"group":"g","offsets":{"0":99}}`, "between 2 and 10")
	for _, now := range []action.QueueState{{Unfinished: 5}, {Finished: 4}} {
		r.setQueue(0, now)
		r.rejects(http.StatusConflict, path, r.admin, confirmed, "more than was confirmed")
	}
	r.setQueue(0, shown)
	r.setQueue(1, action.QueueState{Retired: true})
	r.rejects(http.StatusBadRequest, path, r.admin, confirmed, "every partition needs a position")
	r.setQueue(1, action.QueueState{Claimed: 1})
	r.rejects(http.StatusConflict, path, r.admin, confirmed, "1 claimed job")
	r.setQueue(1, action.QueueState{})
	r.shards.down[1] = true
	r.rejects(http.StatusConflict, path, r.admin, confirmed, "may have claimed jobs")
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, strings.Replace(confirmed, "{", `{"force":true,`, 1))
	r.wantApplied(action.QueueSeek, map[int32]ids.Offset{0: 10})
}

func TestQueueIsDeletedOnlyIfItStaysDeletedOrByForce(t *testing.T) {
	r, path := newActionFixture(t), actionStream+"/delete-queue"
	r.rejects(http.StatusNotFound, path, r.admin, `{"group":"g"}`, "does not exist")
	r.rejects(http.StatusBadRequest, path, r.admin, `{"group":""}`, "1 to 255 bytes")
	r.setQueue(1, action.QueueState{DeadLetters: 2})
	confirmed := r.preview(path, r.admin, `{"group":"g"}`, "with 2 dead letters$")
	r.setQueue(1, action.QueueState{Unfinished: 1})
	r.rejects(http.StatusConflict, path, r.admin, confirmed, "up to 1 unfinished job")
	r.setQueue(1, action.QueueState{Claimed: 1})
	r.rejects(http.StatusConflict, path, r.admin, confirmed, apitypes.CodeInUse)
	r.setQueue(1, action.QueueState{})
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, confirmed)
	r.wantApplied(action.QueueRetire, map[int32]ids.Offset{0: 0, 1: 0})
}

func TestGroupActionsDoWhatTheirPreviewShowed(t *testing.T) {
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "ns.s"))
	testutil.Must(t, err)
	defer fake.Close()
	connect := func(string, netip.Addr) (*kafka.Client, error) {
		c, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		return kafka.New(c), err
	}
	r := newActionFixture(t, func(o *Options) { o.Kafka = connect })
	k, _ := connect("", netip.Addr{})
	defer k.Close()
	produce := func() { testutil.Must(t, k.ProduceSync(t.Context(), &kgo.Record{Topic: "ns.s"}).FirstErr()) }
	const reset, remove = "/v1/tenants/acme/reset-group", "/v1/tenants/acme/delete-group"
	const toLatest = `{"group":"g","position":{"kind":"latest"},"topics":[{"topic":"ns.s","partitions":[0]}]}`
	exact := func(offset int) string {
		return fmt.Sprintf(`{"group":"g","topics":[{"topic":"ns.s","offsets":{"0":%d}}]}`, offset)
	}

	r.rejects(http.StatusNotFound, remove, r.admin, `{"group":"g"}`, "does not exist")
	r.rejects(http.StatusNotFound, reset, r.admin, `{"group":"g","position":{"kind":"latest"}}`, "does not exist")
	r.rejects(http.StatusForbidden, reset, r.token(acme, "kafka.read:kafka-group:acme/g"), toLatest, "ns.s")
	r.rejects(http.StatusBadRequest, reset, r.admin, `{"group":"g","topics":[{"topic":"ns.s"}]}`, "either")
	r.rejects(http.StatusConflict, reset, r.admin, exact(1), "between 0 and 0")
	produce()
	confirmed := r.preview(reset, r.admin, toLatest, `reset the offsets of group "g" in 1 partition$`)
	produce()
	r.expect(http.StatusOK, http.MethodPost, reset, r.admin, confirmed)
	if got, err := k.FetchCommitted(t.Context(), "g"); err != nil || len(got) != 1 || got[kafka.Partition{Topic: "ns.s"}].Offset != 1 {
		t.Errorf("got the offsets %v, %v", got, err)
	}
	r.rejects(http.StatusConflict, reset, r.admin, confirmed, "committed another offset")
	confirmed = r.preview(reset, r.admin, toLatest, "1 partition$")
	r.expect(http.StatusNoContent, http.MethodDelete, actionStream, r.admin, "")
	r.create()
	r.rejects(http.StatusConflict, reset, r.admin, confirmed, "created again")

	consumer, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("ns.s"))
	testutil.Must(t, err)
	consumer.PollFetches(t.Context())
	r.rejects(http.StatusConflict, remove, r.admin, `{"group":"g"}`, "1 member")
	consumer.Close()
	r.expect(http.StatusOK, http.MethodPost, remove, r.admin, r.preview(remove, r.admin, `{"group":"g"}`, "committed offsets$"))
	r.rejects(http.StatusNotFound, remove, r.admin, `{"group":"g"}`, "does not exist")
}

func TestDeletionStopsIfMuchMoreHasArrivedSinceItsPreview(t *testing.T) {
	r := newActionFixture(t)
	path, body := actionStream+"/delete-queue", `{"group":"g","force":true}`
	r.setQueue(0, action.QueueState{})
	confirmed := r.preview(path, r.admin, body, "0 dead letters")
	r.setQueue(0, action.QueueState{DeadLetters: 1})
	r.rejects(http.StatusConflict, path, r.admin, confirmed, "1 dead letter")
	confirmed = r.preview(path, r.admin, body, "1 dead letter")
	r.setQueue(0, action.QueueState{DeadLetters: 2})
	r.expect(http.StatusOK, http.MethodPost, path, r.admin, confirmed)
	clear(r.shards.applied)

	path = actionStream + "/delete"
	r.shards.down[1] = true
	r.rejects(http.StatusConflict, path, r.admin, `{"unfinished_jobs":-1,"max_records":99}`, "all records")
}

func TestDryRunIsNeverTakenForTheChange(t *testing.T) {
	r := newActionFixture(t)
	for _, query := range []string{"?dry_run", "?dry_run=", "?dry_run=1", "?dryrun=true"} {
		r.expect(http.StatusBadRequest, http.MethodPost, actionStream+"/delete"+query, r.admin, "{}")
	}
	r.expect(http.StatusBadRequest, http.MethodDelete, actionStream+"?dry_run=true", r.admin, "")
	r.expect(http.StatusOK, http.MethodGet, actionStream+"?dry_run=true", r.admin, "")
}

type unsyncedController struct{ hangingController }

func (h unsyncedController) Sync(ctx context.Context) error {
	_, err := h.Propose(ctx, nil)
	return err
}

func TestActionsFailWhileTheStoreHangs(t *testing.T) {
	r := newFixture(t, func(o *Options) {
		o.WriteTimeout, o.Controller = time.Millisecond, unsyncedController{hangingController{o.Controller}}
	})
	for _, rt := range actionRoutes() {
		path, body := endpoints[rt.method+" "+rt.path].expand(rt.path, "", false)
		r.expect(http.StatusServiceUnavailable, rt.method, path, r.tokenFor(&rt), body)
	}
}
