package connector

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/metadata/mirrorsource"
)

const secret = "s3cret"

// startProvider returns a login whose token endpoint is handle.
func startProvider(t *testing.T, handle http.HandlerFunc) *oauthLogin {
	listener, err := memnet.Of(t).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handle, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	c, err := New(mirrorsource.Source{
		Addrs: []string{"a:1"}, Mechanism: mirrorsource.OAuthBearer, User: "app", Password: secret,
		TokenURL: "http://" + listener.Addr().String() + "/token", Extensions: []string{"logicalCluster=lkc-1"},
	}, Options{Dialer: memnet.Of(t)})
	if err != nil {
		t.Fatal(err)
	}
	return c.login.(*oauthLogin)
}

func TestTokenIsRenewedEarlyAndOutlastsAnOutage(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		var issued atomic.Int32
		var down atomic.Bool
		l := startProvider(t, func(w http.ResponseWriter, _ *http.Request) {
			if down.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"access_token":"t%d","expires_in":100}`, issued.Add(1))
		})
		expectAfter := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d) // fake time
			_, message, err := l.Authenticate(t.Context(), "a:1")
			if got := fmt.Sprint(string(message), err); !strings.Contains(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		expectAfter(0, "Bearer t1\x01logicalCluster=lkc-1")
		expectAfter(49*time.Second, "Bearer t1")
		expectAfter(2*time.Second, "Bearer t2")
		l.rejected()
		expectAfter(0, "Bearer t2")
		expectAfter(minTokenInterval, "Bearer t3")
		down.Store(true)
		expectAfter(99*time.Second, "Bearer t3")
		expectAfter(2*time.Second, "HTTP status 503")
		down.Store(false)
		expectAfter(minTokenInterval, "Bearer t4")
	})
}

func TestTokenErrorsNameTheSettingAndNoSecret(t *testing.T) {
	respond := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Location", "/"+secret)
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		}
	}
	for want, handle := range map[string]http.HandlerFunc{
		"rejected the client ID or client secret": respond(400, `{"error":"invalid_client","error_description":"`+secret+`"}`),
		"rejected the scope":                      respond(400, `{"error":"invalid_scope"}`),
		"status 404: check the URL":               respond(404, `{"error":"`+secret+`"}`),
		"status 307":                              respond(307, ""),
		"did not return an access token":          respond(200, secret),
		"did not respond in time":                 func(_ http.ResponseWriter, r *http.Request) { _ = r.ParseForm(); <-r.Context().Done() },
		"is not an HTTP server": func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintln(conn, secret)
			_ = conn.Close()
		},
	} {
		memnet.Test(t, func(t *testing.T) {
			_, _, err := startProvider(t, handle).Authenticate(t.Context(), "a:1")
			got := Describe("a:1", err)
			if !strings.Contains(got, want) || !strings.Contains(got, "the token URL") || strings.Contains(got, secret) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestSettingsOfAnotherMechanismAreRejected(t *testing.T) {
	const oauth, iam, url = mirrorsource.OAuthBearer, mirrorsource.AWSMSKIAM, "https://a/token"
	for want, s := range map[string]mirrorsource.Source{
		"requires a token URL":   {Mechanism: oauth, User: "u", Password: secret},
		"without a user":         {Mechanism: oauth, User: "u", Password: secret, TokenURL: "https://u:" + secret + "@a/"},
		"NAME=VALUE":             {Mechanism: oauth, User: "u", Password: secret, TokenURL: url, Extensions: []string{"a=b\x01auth=c"}},
		"requires the mechanism": {Mechanism: mirrorsource.Plain, User: "u", Password: secret, TokenURL: url},
		"no user or password":    {Mechanism: iam, User: "u", Password: secret},
	} {
		s.Addrs = []string{"a:1"}
		_, err := New(s, Options{Dialer: &net.Dialer{}})
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, secret) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
