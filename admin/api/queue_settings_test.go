package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func TestDeadLetterTopicRequiresPublishAndSubscribe(t *testing.T) {
	const (
		namespaces = "/v1/tenants/acme/namespaces"
		path       = namespaces + "/ns/streams/s/queue-groups/g/settings"
		manage     = "group.manage:stream:acme/ns/s"
		subscribe  = "stream.subscribe:stream:acme/ns/s"
		publish    = "stream.publish:stream:acme/ns/*"
	)
	r := newFixture(t)
	r.expect(http.StatusCreated, http.MethodPost, namespaces+"/ns/streams", r.adminToken("acme"),
		`{"stream":"s","durable":true}`)
	patch := func(status int, value string, permissions ...string) string {
		t.Helper()
		return r.expect(status, http.MethodPatch, path, r.token("acme", permissions...),
			`{"dead_letter_topic":`+value+`}`).String()
	}
	patch(http.StatusForbidden, `"ns.dead"`, manage, subscribe)
	patch(http.StatusForbidden, `"ns.dead"`, manage, publish)
	patch(http.StatusForbidden, `"dead"`, manage, subscribe, publish)
	for _, invalid := range []string{`"ns.s"`, `"ns/s"`, `"ns.a b"`, `""`} {
		patch(http.StatusBadRequest, invalid, manage, subscribe, publish)
	}
	if got := patch(http.StatusOK, `"ns/dead"`, manage, subscribe, publish); !strings.Contains(got, `"ns.dead"`) {
		t.Errorf("after setting the topic: %s", got)
	}
	if got := patch(http.StatusOK, "null", manage); strings.Contains(got, "dead") {
		t.Errorf("after removing the topic: %s", got)
	}
}

func TestQueueSettingsConflictWhenMetadataIsFull(t *testing.T) {
	const streams = "/v1/tenants/acme/namespaces/ns/streams"
	r := newFixture(t)
	r.expect(http.StatusCreated, http.MethodPost, streams, r.adminToken(acme), `{"stream":"s","durable":true}`)
	r.s.opts.Controller = stubController{r.c, func(metadata.Command) (metadata.Result, error) {
		return metadata.Result{Err: errcode.New(errcode.LimitExceeded, "no space")}, nil
	}}
	res := r.expect(http.StatusConflict, http.MethodPatch, streams+"/s/queue-groups/g/settings", r.adminToken(acme),
		`{"max_attempts":3}`)
	if res.code() != codeLimitExceeded {
		t.Errorf("got %s, want code %s", res, codeLimitExceeded)
	}
}
