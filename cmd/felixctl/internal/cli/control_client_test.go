package cli

import (
	"context"
	"crypto/tls"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestHTTPRequestsFailOnlyWithoutProgress(t *testing.T) {
	const piece = 32 << 10
	clients := map[string]func(ctx context.Context, a *App) error{
		"control": func(ctx context.Context, a *App) error {
			c, err := a.newAnonymousClient()
			if err != nil {
				return err
			}
			defer c.Close()
			return c.Do(ctx, http.MethodGet, "/", nil, &RawResponse{MaxBytes: 1 << 20})
		},
		"registry": func(ctx context.Context, a *App) error {
			r, err := a.NewRegistry(a.ControlURL, new(tls.Config), func(*http.Request) error { return nil })
			if err != nil {
				return err
			}
			defer r.Close()
			_, err = r.Subjects(ctx)
			return RegistryError(err)
		},
	}
	for name, c := range map[string]struct {
		lookup     time.Duration
		pieceBytes int
		stalls     bool
		want       string
	}{
		"slow":          {lookup: 20 * time.Second, pieceBytes: piece},
		"stalled":       {pieceBytes: piece, stalls: true, want: "has stalled"},
		"trickle":       {pieceBytes: 1, want: "has stalled"},
		"failed lookup": {lookup: time.Hour, want: "lookup localhost"},
	} {
		for client, request := range clients {
			memnet.Run(t, client+" "+name, func(t *testing.T) {
				memnet.Of(t).SetResolver(func(ctx context.Context, _ string) ([]string, error) {
					return []string{"127.0.0.1"}, await.Sleep(ctx, c.lookup)
				})
				ln, err := memnet.Of(t).Listen(t.Context(), "tcp", "127.0.0.1:8443")
				if err != nil {
					t.Fatal(err)
				}
				respond := func(w http.ResponseWriter, r *http.Request) {
					for i := 0; i < 5 && await.Sleep(r.Context(), 6*time.Second) == nil; i++ {
						_, _ = w.Write([]byte(strings.Repeat(" ", c.pieceBytes)))
						_ = http.NewResponseController(w).Flush()
					}
					if c.stalls {
						<-r.Context().Done()
					}
					_, _ = w.Write([]byte("[]"))
				}
				server := &http.Server{Handler: http.HandlerFunc(respond), ReadHeaderTimeout: time.Minute}
				go func() { _ = server.Serve(ln) }()
				defer func() { _ = server.Close() }()
				a := &App{Settings: Settings{ControlURL: "http://localhost:8443", Timeout: 10 * time.Second}}
				ctx := memnet.Context(t)
				err = a.ExplainError(ctx, request(ctx, a))
				if err != nil && strings.Contains(err.Error(), "the server at") {
					t.Errorf("%q names the brokers, which were not used", err)
				}
				if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			})
		}
	}
}

func TestRegistryThatIsStillCheckingHasNotStalled(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ln, err := memnet.Of(t).Listen(t.Context(), "tcp", "127.0.0.1:8081")
		if err != nil {
			t.Fatal(err)
		}
		done := time.Now().Add(20 * time.Second)
		respond := func(w http.ResponseWriter, r *http.Request) {
			if await.Sleep(r.Context(), 8*time.Second) == nil && time.Now().Before(done) {
				w.WriteHeader(http.StatusTooManyRequests)
			}
			_, _ = w.Write([]byte("[]"))
		}
		server := &http.Server{Handler: http.HandlerFunc(respond), ReadHeaderTimeout: time.Minute}
		go func() { _ = server.Serve(ln) }()
		defer func() { _ = server.Close() }()
		var stderr strings.Builder
		a := &App{Settings: Settings{Timeout: 10 * time.Second}}
		a.Proc.Err = &stderr
		r, err := a.NewRegistry("http://127.0.0.1:8081", nil, func(*http.Request) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if _, err := r.Subjects(memnet.Context(t)); err != nil || !strings.Contains(stderr.String(), "still busy after 16s") {
			t.Errorf("got %v and the output %q", err, &stderr)
		}
	})
}
