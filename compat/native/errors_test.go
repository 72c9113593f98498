package native

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// wantClientError checks an exception's class, error code and retry class. An empty string matches None.
func wantClientError(t *testing.T, f *clientError, class, code, retry string) {
	t.Helper()
	text := func(s *string) string {
		if s == nil {
			return ""
		}
		return *s
	}
	if f.Type != class || text(f.Code) != code || text(f.Retry) != retry || !f.Felix {
		t.Errorf("%v, want %s (%s, %s)", f, class, code, retry)
	}
}

// TestErrors checks the exception class, error code and retry class that the client reports for rejected requests.
func TestErrors(t *testing.T) {
	s := suite.server
	stream := s.createDurable(t, 1)
	s.produce(t, stream, 0, payloads("e", 5)...)
	trimmed := s.createDurable(t, 1)
	s.produce(t, trimmed, 0, payloads("e", 5)...)
	adm := kadm.NewClient(s.kafkaClient(t))
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: trimmed, Partition: 0, At: 3})
	if _, err := adm.DeleteRecords(t.Context(), offsets); err != nil {
		t.Fatal(err)
	}
	reader := s.mintToken(t, "stream.subscribe:stream:default/default/*")
	writer := s.mintToken(t, "stream.publish:stream:default/default/"+stream)
	one := payloads("x", 1)
	publish := request{"payloads": one}
	for _, c := range []struct {
		name               string
		token              string // empty means the development token
		op                 string
		request            request
		stream             string
		class, code, retry string
	}{
		{"publish-without-permission", reader, "publish", publish, stream, "AuthError", "forbidden", "fatal"},
		{"publish-to-other-stream", writer, "publish", publish, trimmed, "AuthError", "forbidden", "fatal"},
		{"subscribe-without-permission", writer, "subscribe", nil, stream, "AuthError", "forbidden", "fatal"},
		{"commit-without-permission", reader, "commit", request{"key": []byte("k"), "event": []byte("e")}, stream, "AuthError", "forbidden", "fatal"},
		{"publish-to-other-tenant", "", "publish", request{"payloads": one, "tenant": "other"}, stream, "AuthError", "forbidden", "fatal"},
		{"subscribe-in-other-tenant", "", "subscribe", request{"tenant": "other"}, stream, "FelixError", "", ""}, // rejected client-side
		{"publish-unknown-stream", "", "publish", publish, "nowhere", "NotFoundError", "not_found", "retry_after"},
		{
			"publish-unknown-namespace", "", "publish",
			request{"payloads": one, "namespace": "nowhere"},
			stream,
			"NotFoundError", "not_found", "retry_after",
		},
		{"subscribe-unknown-stream", "", "subscribe", nil, "nowhere", "NotFoundError", "not_found", "retry_after"},
		{"subscribe-past-the-end", "", "subscribe", request{"start": 6}, stream, "CursorError", "", ""},
		{"subscribe-before-the-start", "", "subscribe", request{"start": 2}, trimmed, "CursorError", "", ""},
		{"unknown-cache", "", "optional_call", request{"name": "cache_put"}, stream, "NotFoundError", "not_found", "retry_after"},
		{"poll-forbidden", writer, "optional_call", request{"name": "group_poll"}, stream, "AuthError", "forbidden", "fatal"},
	} {
		t.Run(c.name, func(t *testing.T) {
			forEachAPI(t, func(t *testing.T, a *agent) {
				req := request{"client": "dev", "subscription": "refused", "stream": c.stream}
				if c.token != "" {
					connect := s.connectRequest("limited")
					connect["token"] = c.token
					a.call(t, "connect", connect)
					req["client"] = "limited"
				}
				for k, v := range c.request {
					req[k] = v
				}
				wantClientError(t, a.callExpectingError(t, c.op, req), c.class, c.code, c.retry)
			})
		})
	}
	t.Run("earliest-is-log-start", func(t *testing.T) {
		suite.sync.call(t, "subscribe", request{"client": "dev", "subscription": "t", "stream": trimmed, "start": "earliest"})
		got := suite.sync.call(t, "next", request{"subscription": "t", "count": 2, "timeout": 10}).Events
		wantEvents(t, got, 3, payloads("e", 5)[3:]...)
	})
}

// TestConnectFailures connects with invalid credentials and with settings that fail certificate verification.
func TestConnectFailures(t *testing.T) {
	for _, c := range []struct {
		name        string
		request     request
		class, code string
	}{
		{"malformed-token", request{"token": "not-a-token"}, "AuthError", "unauthenticated"},
		{"unknown-tenant", request{"tenant": "other"}, "AuthError", "unauthenticated"},
		{"untrusted-ca", request{"ca_file": ""}, "ConnectionError", ""},
		{"wrong-server-name", request{"server_name": "example.org"}, "ConnectionError", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			forEachAPI(t, func(t *testing.T, a *agent) {
				req := suite.server.connectRequest("bad")
				for k, v := range c.request {
					req[k] = v
					if v == "" {
						delete(req, k)
					}
				}
				f := a.callExpectingError(t, "connect", req)
				if f.Type != c.class || c.code != "" && (f.Code == nil || *f.Code != c.code) {
					t.Errorf("%v, want %s (%s)", f, c.class, c.code)
				}
			})
		})
	}
}

// Exceeding the tenant's publish quota must raise OverloadedError with a retry delay.
func TestPublishOverQuota(t *testing.T) {
	s := newServer(t, "FELIX_TENANT_PUBLISH_MSGS_PER_SEC=5", "FELIX_TENANT_PUBLISH_BURST_MS=1000")
	stream := s.createDurable(t, 1)
	for _, api := range []string{"sync", "async"} {
		t.Run(api, func(t *testing.T) {
			a := newAgent(t, api)
			s.connect(t, a, "c")
			f := a.callExpectingError(t, "publish", request{"client": "c", "stream": stream, "payloads": payloads("x", 50)})
			wantClientError(t, f, "OverloadedError", "overloaded", "retry_after")
			if f.Detail["reason"] != "tenant_quota" {
				t.Errorf("detail %v, want the reason tenant_quota", f.Detail)
			}
			if ms, ok := f.Detail["retry_after_ms"].(float64); !ok || ms <= 0 {
				t.Errorf("detail = %v, want a positive retry_after_ms", f.Detail)
			}
			// An at-least-once publish retries after the delay and succeeds.
			a.call(t, "publish", request{"client": "c", "stream": stream, "payloads": payloads("y", 1), "at_least_once": true})
		})
	}
}
