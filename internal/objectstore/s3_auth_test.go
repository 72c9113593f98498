package objectstore

import (
	"context"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// newTestBucket returns a store that gets credentials from fetch, and whose requests go to handler.
func newTestBucket(t *testing.T, region string, fetch fetchFunc, handler http.HandlerFunc) *bucket {
	a := &s3Auth{cache: &credentialCache{fetch: fetch}, next: handlerTransport(handler)}
	a.creds = credentials.New(a)
	client, err := minio.New("s3.test", &minio.Options{
		Creds: a.creds, Transport: a, Secure: true, Region: region, MaxRetries: maxAttempts,
	})
	if err != nil {
		t.Fatal(err)
	}
	return &bucket{client: client, name: "bucket"}
}

func respondWithCode(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code></Error>")
}

func TestHungSourceDoesNotOutlastContextOfAnyRequest(t *testing.T) {
	for _, region := range []string{"eu-west-1", ""} { // without a region, the client first asks for it
		synctest.Test(t, func(t *testing.T) {
			var source fakeSource
			source.hung.Store(true)
			b := newTestBucket(t, region, source.fetch, nil)
			var first sync.WaitGroup
			first.Go(func() { expectCause(t, b.Put(t.Context(), "x", nil), "get AWS credentials") })
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			err := b.Put(ctx, "x", nil)
			if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Second {
				t.Errorf("got error %v after %v", err, time.Since(start))
			}
			first.Wait()
		})
	}
}

func TestExpiredTokenIsRefreshedWithinRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestBucket(t, "eu-west-1", new(fakeSource).fetch, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Amz-Security-Token") == "key-1" {
				respondWithCode(w, http.StatusBadRequest, "ExpiredToken")
			}
		})
		if err := b.Put(t.Context(), "x", []byte("1")); err != nil {
			t.Fatal(err)
		}
	})
}

func TestExpiredTokenDoesNotMakeReplaceUnconditional(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestBucket(t, "eu-west-1", new(fakeSource).fetch, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method == http.MethodGet:
				w.Header().Set("ETag", `"tag"`)
				http.ServeContent(w, r, "", time.Unix(1e9, 0), strings.NewReader("old"))
			case r.Header.Get("If-Match") != "":
				respondWithCode(w, http.StatusBadRequest, "ExpiredToken")
			}
		})
		expectCause(t, b.Replace(t.Context(), "x", []byte("old"), []byte("new")), "ExpiredToken")
	})
}

func TestAnonymousAccessWorksOrExplainsDenial(t *testing.T) {
	chain := newTestChain(t, http.NotFound)
	synctest.Test(t, func(t *testing.T) {
		b := newTestBucket(t, "", chain.fetch, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/bucket/public" || r.Header.Get("Authorization") != "" {
				respondWithCode(w, http.StatusForbidden, "AccessDenied")
			}
		})
		if err := b.Put(t.Context(), "public", nil); err != nil {
			t.Fatal(err)
		}
		expectCause(t, b.Put(t.Context(), "private", nil), "no AWS credentials were found (instance metadata: 404")
	})
}

func TestOpenUsesCABundleAndDefaultRegion(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "/eu-west-1/s3/") {
			respondWithCode(w, http.StatusBadRequest, "WrongRegion")
		}
		w.Header().Set("Connection", "close")
	}))
	defer server.Close()
	bundle := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	s, err := Open("s3://bucket", []string{
		"AWS_ENDPOINT_URL=" + server.URL, "AWS_CA_BUNDLE=" + writeTempFile(t, string(bundle)),
		"AWS_DEFAULT_REGION=eu-west-1", "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=SECRET",
	})
	if err == nil {
		err = s.Put(t.Context(), "x", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpenRejectsUnusableVariables(t *testing.T) {
	for variable, want := range map[string]string{
		"AWS_CA_BUNDLE=/missing":                      "AWS_CA_BUNDLE",
		"AWS_CA_BUNDLE=" + writeTempFile(t, "SECRET"): "PEM",
		"AWS_ACCESS_KEY_ID=key":                       "AWS_SECRET_ACCESS_KEY is not",
	} {
		_, err := Open("s3://bucket", []string{variable})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", variable, err, want)
		}
	}
}
