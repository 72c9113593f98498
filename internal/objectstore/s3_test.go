package objectstore_test

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/objectstore/storetest"
)

func openS3(t *testing.T, handler http.HandlerFunc) objectstore.Store {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return open(t, "s3://bucket/prefix", "AWS_ENDPOINT_URL="+server.URL, "AWS_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret")
}

func writeError(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

// fakeS3 serves one bucket, without authentication.
func fakeS3(t *testing.T) http.HandlerFunc {
	m := storetest.NewMemory()
	return func(w http.ResponseWriter, r *http.Request) {
		switch key := strings.TrimPrefix(r.URL.Path, "/bucket/"); {
		case r.Method == http.MethodPut:
			var body io.Reader = r.Body
			if r.Header.Get("X-Amz-Decoded-Content-Length") != "" {
				body = httputil.NewChunkedReader(body)
			}
			data, err := io.ReadAll(body)
			sum := md5.Sum(data)
			if err != nil || r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) {
				writeError(w, http.StatusBadRequest, "BadDigest")
				return
			}
			m.Set(key, data)
		case r.Method == http.MethodDelete:
			m.Set(key, nil)
			w.WriteHeader(http.StatusNoContent)
		case key == "":
			list := "<ListBucketResult>"
			objects := m.Objects()
			for _, name := range slices.Sorted(maps.Keys(objects)) {
				if strings.HasPrefix(name, r.FormValue("prefix")) && name > r.FormValue("start-after") {
					list += fmt.Sprintf("<Contents><Key>%s</Key><Size>%d</Size></Contents>", name, len(objects[name]))
				}
			}
			_, _ = io.WriteString(w, list+"</ListBucketResult>")
		default:
			data, err := m.Get(t.Context(), key)
			switch {
			case err != nil:
				writeError(w, http.StatusNotFound, "NoSuchKey")
			case len(data) == 0 && r.Header.Get("Range") != "":
				writeError(w, http.StatusRequestedRangeNotSatisfiable, "InvalidRange")
			default:
				http.ServeContent(w, r, "", time.Unix(1e9, 0), bytes.NewReader(data))
			}
		}
	}
}

func TestInaccessibleBucketIsNotMissingObject(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"no bucket": func(w http.ResponseWriter, _ *http.Request) { writeError(w, http.StatusNotFound, "NoSuchBucket") },
		"denied": func(w http.ResponseWriter, _ *http.Request) {
			writeError(w, http.StatusForbidden, "AccessDenied")
		},
		"proxy": http.NotFound,
	} {
		t.Run(name, func(t *testing.T) {
			ctx, s := t.Context(), openS3(t, handler)
			_, err := s.List(ctx, "a/")
			for _, err := range append(reads(ctx, s, "x"), err, upload(ctx, s, "x", "1"), s.Delete(ctx, "x")) {
				expectFailure(t, err)
			}
		})
	}
}

func TestBadResponseIsNotShortObject(t *testing.T) {
	for name, contentRange := range map[string]string{"broken connection": "bytes 1-4/10", "range ignored": ""} {
		t.Run(name, func(t *testing.T) {
			s := openS3(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Last-Modified", time.Unix(1e9, 0).UTC().Format(http.TimeFormat))
				body := "0123456789"
				if contentRange != "" {
					w.Header().Set("Content-Range", contentRange)
					w.Header().Set("Content-Length", "4")
					body = "12"
				}
				_, _ = io.WriteString(w, body)
			})
			expectFailure(t, s.ReadAt(t.Context(), "x", make([]byte, 4), 1))
		})
	}
}

func TestUploadIsOneUnhashedRequest(t *testing.T) {
	var requests atomic.Int32
	s := openS3(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if got := r.Header.Get("X-Amz-Content-Sha256"); got != "UNSIGNED-PAYLOAD" {
			t.Errorf("X-Amz-Content-Sha256 = %s", got)
		}
		writeError(w, http.StatusServiceUnavailable, "SlowDown")
	})
	expectFailure(t, upload(t.Context(), s, "x", "1"))
	if n := requests.Load(); n != 1 {
		t.Errorf("sent %d requests", n)
	}
}

func TestStalledRequestEndsWithContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := openS3(t, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	})
	expect(t, s.ReadAt(ctx, "x", make([]byte, 1), 0), context.Canceled)
}

func TestSizeFailsIfTheServiceCannotSendTheData(t *testing.T) {
	s := openS3(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Last-Modified", time.Unix(1e9, 0).UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Range", "bytes 0-0/10")
		w.Header().Set("Content-Length", "1")
	})
	_, err := s.Size(t.Context(), "x")
	expectFailure(t, err)
}

func TestReplaceIsConditionalUnlessTheServiceRejectsThat(t *testing.T) {
	for name, c := range map[string]struct {
		status    int
		overtaken bool // another writer is first
		want      error
	}{
		"supported":       {http.StatusOK, false, nil},
		"overtaken":       {http.StatusPreconditionFailed, true, objectstore.ErrChanged},
		"not implemented": {http.StatusNotImplemented, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			var conditional, deletedVersion, overtaken atomic.Bool
			serve := fakeS3(t)
			s := openS3(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("ETag", `"tag"`)
				w.Header().Set("X-Amz-Version-Id", "v1")
				switch isConditional := r.Header.Get("If-Match") == `"tag"`; {
				case r.Method == http.MethodDelete:
					deletedVersion.Store(r.FormValue("versionId") == "v1")
					w.WriteHeader(http.StatusNoContent)
				case overtaken.Load():
					http.ServeContent(w, r, "", time.Unix(1e9, 0), strings.NewReader("other"))
				case isConditional && c.status != http.StatusOK:
					conditional.Store(true)
					overtaken.Store(c.overtaken)
					writeError(w, c.status, "Rejected")
				default:
					conditional.CompareAndSwap(false, isConditional)
					serve(w, r)
				}
			})
			expect(t, s.Put(t.Context(), "x", []byte("old")), nil)
			expect(t, s.Replace(t.Context(), "x", []byte("old"), []byte("new")), c.want)
			got, _ := s.Get(t.Context(), "x")
			if replaced := c.want == nil; !conditional.Load() || deletedVersion.Load() != replaced || replaced != (string(got) == "new") {
				t.Errorf("got %q; conditional: %v, version deleted: %v", got, conditional.Load(), deletedVersion.Load())
			}
		})
	}
}
