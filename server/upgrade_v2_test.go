package server_test

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/servertest"
)

// This file has the storedStates of metadata version 2. The names of their topics start with "v2-".

const (
	releaseStreams       = "/v1/tenants/default/namespaces/default/streams/"
	releaseRetryDelay    = releaseJobDelay + 10*time.Second
	lastImportedSchemaID = 9
)

// createQueue creates a topic with the queue "g" and the given jobs. A job's key is its first letter.
func (f releaseFixture) createQueue(ctx context.Context, topic string, jobs ...string) *client.Queue {
	q := f.native.Queue(f.Nodes[0].CreateStream(topic, 1), "g")
	f.must(q.Create(ctx, 0, client.Earliest()))
	for _, job := range jobs {
		f.produce(ctx, f.kafka, topic, job[:1], job)
	}
	return q
}

// poll expects the next jobs of q, each as VALUE/ATTEMPTS.
func (f releaseFixture) poll(ctx context.Context, q *client.Queue, want string) []client.Job {
	f.t.Helper()
	jobs, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 10, Wait: 20 * time.Second})
	f.must(nil, err)
	var got []any
	for _, j := range jobs {
		got = append(got, fmt.Sprintf("%s/%d", j.Value, j.Attempts))
	}
	f.want(want, got...)
	return jobs
}

func (f releaseFixture) writeOrderedQueue(ctx context.Context) {
	q := f.createQueue(ctx, "v2-ordered", "a1", "a2", "b1", "b2")
	f.Nodes[0].CallAPI(http.MethodPatch, releaseStreams+"v2-ordered/queue-groups/g/settings",
		map[string]any{"order": "key"})
	time.Sleep(time.Second) // for the other nodes
	jobs := f.poll(ctx, q, "a1/1 b1/1")
	f.must(nil, q.Nack(ctx, jobs[0], 0))
	f.must(nil, q.Nack(ctx, f.poll(ctx, q, "a1/2")[0], time.Until(f.start.Add(releaseRetryDelay))))
	f.must(nil, q.Ack(ctx, jobs[1]))
}

func (f releaseFixture) checkOrderedQueue(ctx context.Context) {
	q := f.native.Queue(client.Stream{Name: "v2-ordered"}, "g")
	for _, want := range []string{"b2/1", "a1/3", "a2/1"} {
		f.must(nil, q.Ack(ctx, f.poll(ctx, q, want)[0]))
	}
	f.want(releaseRetryDelay.String(), time.Since(f.start).Round(time.Second))
}

// rollTieredTopic starts a new segment, and waits until all earlier records are only in the bucket.
func (f releaseFixture) rollTieredTopic(ctx context.Context, value string, offset int64) {
	f.t.Helper()
	time.Sleep(2 * time.Second)
	f.produce(ctx, f.kafka, "v2-tiered", "roll", value)
	for range 120 {
		time.Sleep(time.Second)
		starts, err := f.admin.ListLocalLogStartOffsets(ctx, "v2-tiered")
		if err == nil && starts["v2-tiered"][0].Offset >= offset {
			return
		}
	}
	f.t.Fatalf("the records below offset %d are still on disk", offset)
}

func (f releaseFixture) writeTieredTopic(ctx context.Context) {
	f.must(f.admin.CreateTopic(ctx, 1, -1, map[string]*string{
		"remote.storage.enable": new("true"), "local.retention.bytes": new("1"), "segment.ms": new("1000"),
	}, "v2-tiered"))
	f.produce(ctx, f.kafka, "v2-tiered", "by", "plain")
	f.transact(ctx, "v2-tiered", "aborted", kgo.TryAbort)
	f.transact(ctx, "v2-tiered", "committed", kgo.TryCommit)
	f.rollTieredTopic(ctx, "old", 5)
}

func (f releaseFixture) checkTieredTopic(ctx context.Context) {
	f.want("[0:by=plain 3:by=committed 5:roll=old]", f.consume(ctx, "v2-tiered", 3))
	f.rollTieredTopic(ctx, "new", 6)
	f.want("[0:by=plain 3:by=committed 5:roll=old 6:roll=new]", f.consume(ctx, "v2-tiered", 4))
}

func (f releaseFixture) writeMirror(ctx context.Context) {
	const addr = "127.0.0.1:5199" // nothing listens here during the check
	node := servertest.Start(f.t, servertest.WithSetting("kafka.listen", addr))
	source := (&queueFixture{t: f.t, Cluster: &servertest.Cluster{Nodes: []*servertest.Server{node}}}).dial()
	node.CreateStream("v2-mirrored", 1)
	f.produce(ctx, source, "v2-mirrored", "a", "read")
	f.produce(ctx, source, "v2-mirrored", "b", "unread")
	offsets := kadm.OffsetsList{{Topic: "v2-mirrored", At: 1, Metadata: "copied"}}
	f.must(nil, kadm.NewClient(source).CommitAllOffsets(ctx, "followers", offsets.Offsets()))
	f.Nodes[0].CallAPI(http.MethodPost, "/v1/mirrors", map[string]any{"name": "m", "addresses": []string{addr}})
	time.Sleep(30 * time.Second)
	f.wantMirrored(ctx)
}

func (f releaseFixture) wantMirrored(ctx context.Context) {
	f.want("[0:a=read 1:b=unread]", f.consume(ctx, "v2-mirrored", 2))
	offsets, err := f.admin.FetchOffsets(ctx, "followers")
	f.want("1 copied <nil>", offsets["v2-mirrored"][0].At, offsets["v2-mirrored"][0].Metadata, err)
}

func (f releaseFixture) checkMirror(ctx context.Context) {
	state := `"state":"mirroring"`
	if f.restored {
		state = `"state":"paused"`
	}
	f.wantAPI("/v1/mirrors/m", state)
	f.Nodes[0].CallAPI(http.MethodPost, "/v1/mirrors/m/failover", map[string]any{})
	f.wantAPI("/v1/mirrors/m", `"state":"stopped"`)
	f.wantMirrored(ctx)
	f.produce(ctx, f.kafka, "v2-mirrored", "c", "new")
	f.want("[0:a=read 1:b=unread 2:c=new]", f.consume(ctx, "v2-mirrored", 3))
}

const releaseProtobuf = "syntax = \"proto3\";\n// verbatim\nmessage M { map<string, int32> m = 1; }"

func (f releaseFixture) writeImportedSchemas(context.Context) {
	call := func(method, path, body string) {
		f.want(path+" 200", path, f.registry().call(method, path, body).Status)
	}
	call(http.MethodPost, "/subjects/proto/versions",
		fmt.Sprintf(`{"schemaType":"PROTOBUF","schema":%q}`, releaseProtobuf))
	call(http.MethodPut, "/config/proto", `{"normalize":true}`)
	call(http.MethodPut, "/mode/imported", `{"mode":"IMPORT"}`)
	call(http.MethodPost, "/subjects/imported/versions", `{"schema":"\"int\"","id":7,"version":3}`)
	call(http.MethodPost, "/subjects/imported/archive", `{"schema":"\"long\"","id":8}`)
	call(http.MethodPost, "/subjects/imported/versions", `{"schema":"\"unknown\"","id":9,"version":4}`)
}

func (f releaseFixture) checkImportedSchemas(context.Context) {
	for version, want := range map[string]string{"3": `7 "int"`, "1000000008": `8 "long"`, "latest": `9 "unknown"`} {
		stored := f.registry().call(http.MethodGet, "/subjects/imported/versions/"+version, "")
		f.want(want, stored.ID, stored.Schema)
	}
	// A lookup uses the stored digest.
	body := fmt.Sprintf(`{"schemaType":"PROTOBUF","schema":%q}`, releaseProtobuf)
	found := f.registry().call(http.MethodPost, "/subjects/proto", body)
	f.want("2 "+releaseProtobuf, found.ID, found.Schema)
	body = `{"schema":"\"double\"","id":6,"version":5}`
	f.want("6", f.registry().call(http.MethodPost, "/subjects/imported/versions", body).ID)
}

func (f releaseFixture) writeCancelledJob(ctx context.Context) {
	f.must(f.createQueue(ctx, "v2-cancelled", "first", "cancelled", "last").Cancel(ctx, 0, 1))
}

func (f releaseFixture) checkCancelledJob(ctx context.Context) {
	f.poll(ctx, f.native.Queue(client.Stream{Name: "v2-cancelled"}, "g"), "first/1 last/1")
}

func authorACLs() *kadm.ACLBuilder {
	return kadm.NewACLs().Allow("User:app").AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpAll)
}

func (f releaseFixture) writeDeadLetterAuthor(ctx context.Context) {
	f.must(f.native.Queue(f.Nodes[0].CreateStream("v2-private", 1), "authored").Create(ctx, 0, client.Earliest()))
	optIn := map[string]*string{metadata.ConfigAcceptsDeadLetters: new("true")}
	f.must(f.admin.CreateTopic(ctx, 1, -1, optIn, "v2-dead"))
	f.must(f.newUserAdmin("granter").CreateACLs(ctx, authorACLs().Topics("v2-private", "v2-dead").Groups("authored")))
	time.Sleep(time.Second) // for the other nodes
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "authored",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: metadata.ShareDeadLetterTopic, Value: new("v2-dead")},
		},
	}}}
	author := f.dial(kgo.SASL(scram.Auth{User: "app", Pass: releasePassword}.AsSha256Mechanism()))
	resp, err := req.RequestWith(ctx, author)
	f.must(nil, err)
	f.must(nil, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
}

func (f releaseFixture) checkDeadLetterAuthor(ctx context.Context) {
	f.must(f.newUserAdmin("revoker").DeleteACLs(ctx, authorACLs().Topics("v2-private")))
	f.wantAPI(releaseStreams+"v2-private/queue-groups/authored/settings", "app set the dead-letter topic")
}
