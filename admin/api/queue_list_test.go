package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
)

// queuesByShard is fakeQueues with a function for Groups.
type queuesByShard struct {
	fakeQueues
	groups func(context.Context, ids.ShardID) ([]apitypes.QueueGroup, error)
}

func (q queuesByShard) Groups(ctx context.Context, id ids.ShardID) ([]apitypes.QueueGroup, error) {
	return q.groups(ctx, id)
}

func TestTenantQueuesAreListedByStream(t *testing.T) {
	const path = "/v1/tenants/acme/queue-groups"
	var r *fixture
	r = newFixture(t, func(o *Options) {
		o.Queues = queuesByShard{groups: func(ctx context.Context, id ids.ShardID) ([]apitypes.QueueGroup, error) {
			switch name := r.c.Image().TopicByID(id.Topic).Name; {
			case name == "empty":
				return nil, nil
			case name == "offline" && id.Partition == 1:
				return nil, context.DeadlineExceeded
			}
			return fakeQueues{}.Groups(ctx, id)
		}}
	})
	const manage = "stream.manage:stream:acme/ns/*"
	all := r.token(acme, manage)
	for _, name := range []string{"empty", "jobs", "mail", "memory", "offline"} {
		r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", all,
			fmt.Sprintf(`{"stream":%q,"shards":2,"durable":%t}`, name, name != "memory"))
	}
	expect := func(query, token, want string) {
		t.Helper()
		for limit := 1; limit <= 4; limit++ {
			var got []string
			for cursor, more := "", true; more; {
				var page apitypes.Page[apitypes.StreamQueues]
				body := r.expect(http.StatusOK, http.MethodGet, fmt.Sprint(path, "?limit=", limit, query, cursor), token, "").text
				if err := json.Unmarshal([]byte(body), &page); err != nil || page.Items == nil || len(page.Items) > limit {
					t.Fatalf("the page is %s: %v", body, err)
				}
				for _, s := range page.Items {
					got = append(got, s.Stream)
					for _, g := range s.Groups {
						got = append(got, fmt.Sprint(g.Shard, g.Group))
					}
					if strings.Contains(s.Error, "shard 1") {
						got = append(got, "failed")
					}
				}
				cursor, more = "&cursor="+page.NextCursor, page.NextCursor != ""
			}
			if got := strings.Join(got, " "); got != want {
				t.Errorf("%q with limit %d: got %q, want %q", query, limit, got, want)
			}
		}
	}
	expect("", all, "jobs 0a 0b 1a 1b mail 0a 0b 1a 1b offline failed")
	expect("&search=MAI&namespace=ns", all, "mail 0a 0b 1a 1b")
	expect("&namespace=other", all, "")
	expect("", r.token(acme, "stream.manage:stream:acme/ns/jobs", "stream.publish:stream:acme/ns/mail"), "jobs 0a 0b 1a 1b")
	expect("", r.token(acme, "group.consume:group:acme/ns/mail/b"), "mail 0b 1b")
	const mail = nsPath + "/streams/mail/queue-groups"
	if body := r.expect(http.StatusOK, http.MethodGet, mail, r.token(acme, "group.consume:group:acme/ns/mail/b"), "").text; !strings.Contains(body, `"b"`) || strings.Contains(body, `"a"`) {
		t.Errorf("a worker of queue b sees %s", body)
	}
	r.expect(http.StatusForbidden, http.MethodGet, mail, r.token(acme, "group.consume:group:acme/ns/jobs/b"), "")
	expect("&search=jobs", r.token(acme, manage, "group.manage:group:acme/ns/jobs/a"), "jobs 0a 1a")
	r.putPolicy(auth.AllUsers, "deny kafka.describe", "kafka-group:acme/a")
	r.putPolicy(auth.AllUsers, "deny kafka.describe", "kafka-topic:acme/ns.mail")
	expect("", all, "jobs 0b 1b offline failed")
	r.expect(http.StatusBadRequest, http.MethodGet, path+"?cursor="+encodeCursor("tenant-streams", []string{"a"}), all, "")
}

func TestTenantQueuesNeedALister(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Queues = nil })
	r.expect(http.StatusServiceUnavailable, http.MethodGet, "/v1/tenants/acme/queue-groups", r.token(acme, permStream), "")
}

func TestUnresponsiveLeaderFailsOnlyItsOwnStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *fixture
		r = newFixture(t, func(o *Options) {
			o.Queues = queuesByShard{groups: func(ctx context.Context, id ids.ShardID) ([]apitypes.QueueGroup, error) {
				if r.c.Image().TopicByID(id.Topic).Name != "d" {
					<-ctx.Done()
				}
				return fakeQueues{ctx.Err()}.Groups(ctx, id)
			}}
		})
		token := r.adminToken(acme)
		for _, name := range []string{"a", "b", "c", "d"} {
			r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", token, `{"stream":"`+name+`","durable":true}`)
		}
		query := ""
		for _, want := range []string{`"error"`, `"error"`, `"error"`, `"groups"`} {
			start := time.Now()
			res := r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/acme/queue-groups"+query, token, "")
			if !strings.Contains(res.text, want) || time.Since(start) > queueStreamTimeout {
				t.Errorf("got %s after %v, want %s", res, time.Since(start), want)
			}
			query = fmt.Sprint("?cursor=", res.body["next_cursor"])
		}
	})
}
