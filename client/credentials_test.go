package client

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeExchange responds with status and, on success, the request's number as a token.
type fakeExchange struct{ status, requests int }

func (f *fakeExchange) RoundTrip(*http.Request) (*http.Response, error) {
	body := "{}"
	if f.requests++; f.status == http.StatusOK {
		body = fmt.Sprintf(`{"felix_token":"%d","expires_in":900}`, f.requests)
	}
	return &http.Response{StatusCode: f.status, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestTokenIsRenewedEarlyAndOutlastsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &fakeExchange{}
		r, err := NewRenewingToken(Credentials{
			URLs: []string{"http://api"}, User: "u", Secret: StaticToken("s"), HTTPClient: &http.Client{Transport: api},
		})
		if err != nil {
			t.Fatal(err)
		}
		for i, step := range []struct {
			seconds, status int
			want            string
		}{
			{0, 200, "1"}, {599, 200, "1"}, {1, 200, "2"}, {600, 503, "2"}, {1, 200, "2"}, {300, 503, ""}, {0, 200, "5"},
		} {
			time.Sleep(time.Duration(step.seconds) * time.Second)
			api.status = step.status
			if got, err := r.Token(t.Context()); got != step.want || (err == nil) != (got != "") {
				t.Fatalf("step %d: got %q, %v, want %q", i, got, err, step.want)
			}
		}
		r.Invalidate("5")
		api.status = http.StatusUnauthorized
		if _, err := r.Token(t.Context()); !errors.Is(err, ErrUnauthenticated) || Retryable(err) {
			t.Errorf("got %v, want a permanent rejection", err)
		}
	})
}
