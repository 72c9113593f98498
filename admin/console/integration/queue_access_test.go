package integration

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// startWithSASL starts a development node that has a second Kafka listener, which requires authentication.
func startWithSASL(t *testing.T) *servertest.Server {
	dir := t.TempDir()
	return servertest.Start(t, servertest.WithDataDir(dir),
		servertest.WithSetting("development_dir", filepath.Join(dir, "dev")),
		servertest.WithSetting("kafka.listeners", "SASL_PLAINTEXT://127.0.0.1:0"))
}

// queueUser is signed in with every protocol. Its methods send a request for the queue "resizers" on the topic
// "images". They return the text of a denial, or "" for any other response.
type queueUser struct {
	t        *testing.T
	queue    *client.Queue
	kafka    *kgo.Client
	browser  *browser
	apiURL   string
	apiToken client.TokenSource
}

func newQueueUser(t *testing.T, node *servertest.Server, name string, permissions []string) *queueUser {
	secret := createUser(t, node, name, permissions...)
	u := &queueUser{t: t, browser: signIn(t, node, name, secret), apiURL: "http://" + node.Addrs().API}
	token := func(audience string) client.TokenSource {
		return must[*client.RenewingToken](t)(client.NewRenewingToken(client.Credentials{
			URLs: []string{u.apiURL}, User: name, Secret: client.StaticToken(secret), Audience: audience,
			HTTPClient: u.browser.client,
		}))
	}
	config := node.ClientConfig()
	config.Token, u.apiToken = token(auth.AudienceBroker), token(auth.AudienceControlPlane)
	native := must[*client.Client](t)(client.Connect(t.Context(), config))
	t.Cleanup(func() { _ = native.Close() })
	u.queue = native.Queue(client.Stream{Name: "images"}, "resizers")
	u.kafka = must[*kgo.Client](t)(kgo.NewClient(
		kgo.SeedBrokers(strings.TrimPrefix(node.Addrs().KafkaListeners, "SASL_PLAINTEXT://")),
		kgo.SASL(plain.Auth{User: name, Pass: secret}.AsMechanism()),
	))
	t.Cleanup(u.kafka.Close)
	return u
}

func nativeDenial(err error) string {
	if errors.Is(err, client.ErrForbidden) {
		return err.Error()
	}
	return ""
}

func errorOf[T any](_ T, err error) error { return err }

// kafkaDenial matches TOPIC_AUTHORIZATION_FAILED and GROUP_AUTHORIZATION_FAILED.
var kafkaDenial = regexp.MustCompile(`"ErrorCode":(29|30)\b(,"ErrorMessage":"[^"]*")?`)

func (u *queueUser) share(req kmsg.Request) string {
	resp := must[kmsg.Response](u.t)(u.kafka.SeedBrokers()[0].Request(u.t.Context(), req))
	return string(kafkaDenial.Find(must[[]byte](u.t)(json.Marshal(resp))))
}

func (u *queueUser) rest(method, path string) string {
	url := u.apiURL + "/v1/tenants/default/namespaces/default/streams/images/queue-groups" + path
	req := must[*http.Request](u.t)(http.NewRequestWithContext(u.t.Context(), method, url, strings.NewReader("{}")))
	req.Header.Set("Authorization", "Bearer "+must[string](u.t)(u.apiToken.Token(u.t.Context())))
	req.Header.Set("Content-Type", "application/json")
	resp := must[*http.Response](u.t)(u.browser.client.Do(req))
	defer func() { _ = resp.Body.Close() }()
	return pageDenial(page{status: resp.StatusCode, body: string(must[[]byte](u.t)(io.ReadAll(resp.Body)))})
}

func (u *queueUser) console(path string, form ...string) string {
	path = "/queues/default/images/resizers" + path
	if len(form) == 0 {
		return pageDenial(u.browser.get(path))
	}
	return pageDenial(u.browser.post(path, append([]string{"action"}, form...)...))
}

func pageDenial(p page) string {
	rejectedForm := p.status == http.StatusUnprocessableEntity &&
		strings.Contains(strings.ToLower(p.body), "requires permission")
	if p.status == http.StatusForbidden || rejectedForm {
		return p.body
	}
	return ""
}

// queueAction is a request, and the permission that its denial names.
type queueAction struct {
	name, permission string
	try              func(*queueUser) string
}

const (
	consumeQueue = "group.consume"
	watchQueue   = "watch" // its denial names consumeQueue
	manageQueue  = "group.manage"
	manageStream = "stream.manage"
	joinGroup    = "kafka.read"
	deleteGroup  = "kafka.delete"
)

func queueActions(t *testing.T, topicID [16]byte) []queueAction {
	ctx, job, group, member := t.Context(), client.Job{}, "resizers", "m"
	native := func(name, permission string, f func(*client.Queue) error) queueAction {
		return queueAction{"native " + name, permission, func(u *queueUser) string { return nativeDenial(f(u.queue)) }}
	}
	share := func(permission string, req kmsg.Request) queueAction {
		return queueAction{kmsg.NameForKey(req.Key()), permission, func(u *queueUser) string { return u.share(req) }}
	}
	rest := func(permission, method, path string) queueAction {
		return queueAction{method + " " + path, permission, func(u *queueUser) string { return u.rest(method, path) }}
	}
	console := func(permission, path string, form ...string) queueAction {
		name := "console " + path + " " + strings.Join(form, " ")
		return queueAction{name, permission, func(u *queueUser) string { return u.console(path, form...) }}
	}
	type q = *client.Queue
	return []queueAction{
		native("poll", consumeQueue, func(q q) error { return errorOf(q.Poll(ctx, 0, client.PollOptions{})) }),
		native("ack", consumeQueue, func(q q) error { return q.Ack(ctx, job) }),
		native("nack", consumeQueue, func(q q) error { return q.Nack(ctx, job, 0) }),
		native("extend", consumeQueue, func(q q) error { return errorOf(q.Extend(ctx, job, time.Second)) }),
		native("dead-letter", consumeQueue, func(q q) error { return q.DeadLetter(ctx, job) }),
		native("dead letters", watchQueue, func(q q) error { return errorOf(q.DeadLetters(ctx, 0)) }),
		native("job", watchQueue, func(q q) error { return errorOf(q.Job(ctx, 0, 0)) }),
		native("jobs", watchQueue, func(q q) error {
			_, _, err := q.Jobs(ctx, 0, client.JobsOptions{})
			return err
		}),
		native("search", watchQueue, func(q q) error {
			_, _, err := q.Jobs(ctx, 0, client.JobsOptions{Filter: "key = 1"})
			return err
		}),
		native("describe", watchQueue, func(q q) error { return errorOf(q.Describe(ctx, 0)) }),
		native("redrive", manageQueue, func(q q) error { return q.Redrive(ctx, 0, 0) }),
		native("redrive all", manageQueue, func(q q) error { return errorOf(q.RedriveAll(ctx, 0)) }),
		native("discard", manageQueue, func(q q) error { return q.Discard(ctx, 0, 0) }),
		native("discard all", manageQueue, func(q q) error { return errorOf(q.DiscardAll(ctx, 0)) }),
		native("delete", manageQueue, func(q q) error { return errorOf(q.Delete(ctx, 0)) }),
		native("create", manageQueue, func(q q) error { return errorOf(q.Create(ctx, 0, client.Earliest())) }),
		native("seek", manageQueue, func(q q) error { return errorOf(q.Seek(ctx, 0, client.Earliest())) }),

		rest(watchQueue, http.MethodGet, "/resizers/settings"),
		rest(manageQueue, http.MethodPatch, "/resizers/settings"),
		rest(manageStream, http.MethodGet, "/resizers/dead-letters"),

		console(watchQueue, ""),
		console(watchQueue, "/dead-letters"),
		console(watchQueue, "/jobs"),
		console(watchQueue, "/seek"),
		console(manageQueue, "/seek", "apply", "confirm", group, "previewed", `{"offsets":{"0":0},"unfinished_jobs":-1,"repeated_jobs":-1}`),
		console(manageQueue, "/dead-letters", "redrive", "job", "0:0"),
		console(manageQueue, "/dead-letters", "discard", "job", "0:0", "confirm", "0:0"),
		console(manageQueue, "/dead-letters", "redrive-all", "previewed", `[{"Count":1,"UnixMs":1}]`),
		console(manageQueue, "/dead-letters", "discard-all", "confirm", group, "previewed", `[{"Count":1,"UnixMs":1}]`),
		console(manageQueue, "", "delete", "previewed", `{"unfinished_jobs":-1}`, "confirm", group),

		share(joinGroup, &kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: member, MemberEpoch: -1}),
		share(joinGroup, &kmsg.ShareFetchRequest{
			GroupID: &group, MemberID: &member, MaxRecords: 1,
			Topics: []kmsg.ShareFetchRequestTopic{
				{TopicID: topicID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)},
			},
		}),
		share(joinGroup, &kmsg.ShareAcknowledgeRequest{GroupID: &group, MemberID: &member, ShareSessionEpoch: -1}),
		share(joinGroup, &kmsg.AlterShareGroupOffsetsRequest{
			GroupID: group,
			Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
				{Topic: "images", Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)},
			},
		}),
		share(deleteGroup, &kmsg.DeleteShareGroupOffsetsRequest{GroupID: group}),
	}
}

const (
	readImages       = "stream.subscribe:stream:default/default/images"
	describeResizers = "kafka.describe:kafka-group:default/resizers"
	joinResizers     = "kafka.read:kafka-group:default/resizers"
)

func changePolicy(node *servertest.Server, method, user, rule string) {
	action, object, _ := strings.Cut(rule, ":")
	node.CallAPI(method, "/v1/tenants/default/rbac/policies",
		apitypes.Policy{Subject: "user:" + user, Action: action, Object: object})
}

// This test is in the console's package because only here can it reach all four front ends.
func TestQueueAccessOnEveryProtocol(t *testing.T) {
	testutil.SlowWithRace(t)
	node := startWithSASL(t)
	owner := connect(t, node).Queue(node.CreateStream("images", 1), "resizers")
	anonymous := must[*kgo.Client](t)(kgo.NewClient(kgo.SeedBrokers(node.Addrs().Kafka)))
	defer anonymous.Close()
	topicID := must[kadm.TopicDetails](t)(kadm.NewClient(anonymous).ListTopics(t.Context(), "images"))["images"].ID
	own, consumer := []string{readImages, joinResizers}, []string{consumeQueue, watchQueue, joinGroup}
	for _, c := range []struct {
		name        string
		permissions []string
		add, revoke string // after the user has connected
		allowed     []string
	}{
		{name: "reader", permissions: []string{readImages}},
		{name: "other-group", permissions: []string{readImages, "kafka.read:kafka-group:default/analytics"}},
		{name: "own-group", permissions: own, allowed: consumer},
		{name: "revoked", permissions: own, revoke: joinResizers},
		{name: "denied", permissions: own, add: "deny " + joinResizers},
		{name: "watcher", permissions: []string{readImages, describeResizers}, allowed: []string{watchQueue}},
		{name: "no-topic", permissions: []string{describeResizers}},
		{name: "acls", permissions: []string{"kafka.read:kafka-topic:default/ima*", joinResizers}, allowed: consumer},
		{
			name: "worker", permissions: []string{"group.consume:group:default/default/images/resizers"},
			allowed: []string{consumeQueue, watchQueue},
		},
		{
			name: "manager", permissions: []string{readImages, "stream.manage:stream:default/default/images"},
			allowed: []string{consumeQueue, watchQueue, manageQueue, manageStream},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			must[int64](t)(owner.Seek(t.Context(), 0, client.Earliest()))
			u, actions := newQueueUser(t, node, c.name, c.permissions), queueActions(t, topicID)
			if c.add != "" || c.revoke != "" {
				for _, a := range actions { // opens the connections
					a.try(u)
				}
			}
			if c.add != "" {
				changePolicy(node, http.MethodPost, c.name, c.add)
			}
			if c.revoke != "" {
				changePolicy(node, http.MethodDelete, c.name, c.revoke)
			}
			for _, a := range actions {
				denial, allowed := a.try(u), slices.Contains(c.allowed, a.permission)
				// Some of the console's forms inspect the queue before they change it.
				named := strings.Contains(denial, a.permission) ||
					!slices.Contains(c.allowed, consumeQueue) && strings.Contains(denial, consumeQueue)
				if allowed != (denial == "") || !allowed && !named {
					t.Errorf("%s: got %q; want allowed: %v, or a denial that names %s",
						a.name, page{body: denial}.main(), allowed, a.permission)
				}
			}
		})
	}
}

func TestRevokingTheGroupEndsAWaitingPoll(t *testing.T) {
	node := startWithSASL(t)
	owner := connect(t, node).Queue(node.CreateStream("images", 1), "resizers")
	u := newQueueUser(t, node, "resizer", []string{readImages, joinResizers})
	done := make(chan error, 1)
	go func() {
		var err error
		for err == nil {
			_, err = u.queue.Poll(t.Context(), 0, client.PollOptions{Wait: time.Minute})
		}
		done <- err
	}()
	testutil.Eventually(t, "the poll has created the queue", func() bool {
		info, err := owner.Describe(t.Context(), 0)
		return err == nil && info.Position != client.NoOffset
	})
	changePolicy(node, http.MethodDelete, "resizer", joinResizers)
	select {
	case err := <-done:
		if !errors.Is(err, client.ErrForbidden) {
			t.Errorf("got %v, want %v", err, client.ErrForbidden)
		}
	case <-time.After(15 * time.Second):
		t.Error("the poll is still waiting")
	}
}
