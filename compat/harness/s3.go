package harness

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

// S3Bucket is the only bucket of an S3 server.
const S3Bucket = "felix"

// s3Identities lets anyone read, so that tests can inspect the bucket with plain HTTP. Writes must be signed.
const s3Identities = `{"identities": [
	{"name": "felix", "actions": ["Admin"], "credentials": [{"accessKey": "felix", "secretKey": "test-secret"}]},
	{"name": "anonymous", "actions": ["Read", "List"]}
]}`

var s3Started atomic.Int64

// S3 is a SeaweedFS server.
type S3 struct {
	*Process
	Addr string // host and port of the S3 API
}

// StartS3 starts SeaweedFS with its data and log in the existing directory dir, and waits until S3Bucket accepts
// writes. The caller must kill it.
func StartS3(ctx context.Context, dir string) (*S3, error) {
	// No other process binds this address, and the default ports are below the ephemeral range.
	host := fmt.Sprintf("127.%d.%d.%d", 128+s3Started.Add(1)%128, os.Getpid()>>8&255, os.Getpid()&255)
	weed := cmp.Or(os.Getenv("WEED_BIN"), filepath.Join(ModuleDir(), ".cache", "seaweedfs-4.18", "bin", "weed"))
	identities := filepath.Join(dir, "identities.json")
	if err := os.WriteFile(identities, []byte(s3Identities), 0o600); err != nil {
		return nil, err
	}
	p, err := Command{
		Argv: []string{
			weed, "-logtostderr", "server", "-s3", "-s3.config=" + identities, "-s3.port.iceberg=0", "-dir=" + dir,
			"-ip=" + host, "-ip.bind=" + host, "-master.peers=none", "-master.volumeSizeLimitMB=1024",
			"-volume.port=9340", "-volume.max=64", "-volume.minFreeSpace=0",
		},
		LogPath: filepath.Join(dir, "log"), NewSession: true, PollInterval: 100 * time.Millisecond,
	}.Start()
	if err != nil {
		return nil, fmt.Errorf("%w (run compat/install.sh or set WEED_BIN)", err)
	}
	s := &S3{p, host + ":8333"}
	err = p.WaitReady(ctx, func() bool {
		// Writing a file through the filer creates the bucket. It is too large to be stored with the file's metadata, so
		// it also waits for the first volume, which takes up to 15 s.
		file := "http://" + host + ":8888/buckets/" + S3Bucket + "/ready"
		if _, err := transfer(ctx, http.MethodPut, file, strings.Repeat("ready", 200_000), io.Discard); err != nil {
			return false
		}
		_, err := s.List(ctx, "")
		return err == nil
	})
	if err != nil {
		return nil, errors.Join(err, p.Kill())
	}
	return s, nil
}

// S3Env returns the environment variables with which Felix reaches an S3 or an S3Proxy at addr.
func S3Env(addr string) []string {
	return []string{"AWS_ENDPOINT_URL=http://" + addr, "AWS_ACCESS_KEY_ID=felix", "AWS_SECRET_ACCESS_KEY=test-secret"}
}

// TieredEnv returns S3Env and the setting that puts tiered storage below prefix.
func TieredEnv(addr, prefix string) []string {
	return append(S3Env(addr), "FELIX_TIERED_STORAGE_URL=s3://"+S3Bucket+"/"+prefix)
}

// List returns the size in bytes of each object whose name starts with prefix. It is safe for concurrent use.
func (s *S3) List(ctx context.Context, prefix string) (map[string]int64, error) {
	sizes, query := map[string]int64{}, url.Values{"list-type": {"2"}, "prefix": {prefix}}
	for {
		var body strings.Builder
		if _, err := transfer(ctx, http.MethodGet, s.url("?"+query.Encode()), "", &body); err != nil {
			return nil, err
		}
		var page struct {
			IsTruncated           bool
			NextContinuationToken string
			Contents              []struct {
				Key  string
				Size int64
			}
		}
		if err := xml.Unmarshal([]byte(body.String()), &page); err != nil {
			return nil, err
		}
		for _, object := range page.Contents {
			sizes[object.Key] = object.Size
		}
		if !page.IsTruncated {
			return sizes, nil
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

// Download copies an object to w with one GET, and returns its size in bytes. It is safe for concurrent use.
func (s *S3) Download(ctx context.Context, name string, w io.Writer) (int64, error) {
	return transfer(ctx, http.MethodGet, s.url("/"+name), "", w)
}

func (s *S3) url(suffix string) string { return "http://" + s.Addr + "/" + S3Bucket + suffix }

// transfer sends an HTTP request and copies the body of a successful response to w.
func transfer(ctx context.Context, method, target, body string, w io.Writer) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode/100 != 2 {
		return 0, fmt.Errorf("%s %s: %s", method, target, resp.Status)
	}
	// The wrapper hides io.Discard's ReadFrom, whose small buffer would limit a download.
	return io.CopyBuffer(struct{ io.Writer }{w}, resp.Body, make([]byte, 256<<10))
}
